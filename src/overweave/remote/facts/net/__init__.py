"""Facts about a host's interfaces, routes, namespaces and firewall."""
