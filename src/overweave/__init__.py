"""Container networks and Compose projects across plain Docker hosts."""

__version__ = "0.9.2"
