"""Asks the hosts what they have of projects."""
