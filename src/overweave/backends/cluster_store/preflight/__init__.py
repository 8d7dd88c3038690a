"""The checks that this backend adds to those of preflight."""
