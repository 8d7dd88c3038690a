"""Checks on this machine that a backup is whole, before a fail-over gives up the data that it replaces."""
