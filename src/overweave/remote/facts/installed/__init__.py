"""Facts about what Overweave has installed on a host, and about flannel."""
