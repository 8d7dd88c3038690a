"""Facts about a host's operating system."""
