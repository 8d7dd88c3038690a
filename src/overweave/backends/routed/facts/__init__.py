"""Reads the state of the agent, of BGP and of flannel on a host."""
