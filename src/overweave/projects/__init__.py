"""Runs Compose projects across the hosts: `up`, `down`, `ps`, `logs` and `exec`. No network code imports
this."""
