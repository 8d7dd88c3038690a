"""Makes a port of a container reachable on the operator's loopback."""
