"""How Consul and etcd are run and addressed. Pure."""
