"""The overlay of Docker up to 20.10, with a store in Consul or etcd: the steps to it. Pure."""
