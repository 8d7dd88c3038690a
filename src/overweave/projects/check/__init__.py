"""Judges whether projects run as the hosts have recorded."""
