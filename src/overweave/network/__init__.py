"""What every backend builds: addresses, anchors, the tunnel, the guard, firewall rules and systemd units."""
