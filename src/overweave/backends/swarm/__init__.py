"""The engines' own Swarm mode. `backend.py` is its entry."""
