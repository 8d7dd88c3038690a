"""Runs Compose projects across the hosts: their placement, files, images, data, addresses and releases.

change/ plans `up`, `rollback`, `drain` and a fail-over. daily/ has the commands that leave the release as it
is, and check/ judges a project's health. What runs on the hosts is in agent/project/.
"""
