"""Keeps the addresses that clients remember leading to their services."""
