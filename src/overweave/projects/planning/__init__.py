"""Turns a project and what the hosts have into a plan. Pure."""
