"""What carries an overlay: one folder for each backend, behind `overlay.backend.Backend`."""
