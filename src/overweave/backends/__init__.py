"""What carries an overlay: one folder for each backend, behind `overlay.interface`."""
