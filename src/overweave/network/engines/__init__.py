"""Provides hosts with Docker, Python and images, and restarts their engines."""
