"""Reads the networks and services of Compose projects."""
