"""A store in Consul or etcd, for Docker up to 20.10. `backend.py` is its entry."""
