"""The commands that leave the release as it is, such as `start`, `logs` and `down`."""
