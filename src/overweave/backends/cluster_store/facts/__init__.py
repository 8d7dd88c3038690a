"""Reads the state and the contents of a store."""
