"""Facts about a host's engine, and its containers and networks."""
