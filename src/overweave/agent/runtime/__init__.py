"""What the programs run on: the event loop, the line protocol, servers and the engine's client."""
