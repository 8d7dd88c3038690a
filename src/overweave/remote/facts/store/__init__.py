"""The records that Docker keeps of its overlays in a key-value store."""
