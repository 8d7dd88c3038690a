"""The steps on a swarm's secrets and on its allocation of addresses."""
