"""The overlay of the engines' own Swarm mode: the steps to it, its nodes and its managers. Pure."""
