"""The projects' part when a host is emptied, skipped, lost or removed."""
