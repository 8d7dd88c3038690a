"""The backends that implement an overlay: one folder for each, behind the interface
`overlay.backend.Backend`."""
