"""Runs plans, and rolls back the changes of hosts that fail."""
