"""Drives the agent's probes of containers, ports and services for several tasks, and judges their results."""
