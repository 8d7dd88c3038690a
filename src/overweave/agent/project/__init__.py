"""The hosts' part of `up`, `ps`, `logs`, `exec` and `down`."""
