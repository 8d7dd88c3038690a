"""Drives the agent's probes of ports and services for several tasks, and judges their results."""
