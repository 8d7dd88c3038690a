"""The clients of Consul and etcd, through ssh."""
