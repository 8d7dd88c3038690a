"""Chooses what the overlay runs on: the hosts' addresses, their routes, the MTU and free subnets."""
