"""What `down --files` prints."""
