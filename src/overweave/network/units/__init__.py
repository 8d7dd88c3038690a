"""Plans the systemd units that a deployment installs with any backend."""
