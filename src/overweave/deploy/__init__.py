"""Plans, applies and proves a deployment. Start reading in run.py.

plan.py asks the backend for the main network's plan. declared/ creates and replaces the further networks of
the inventory and of Compose files.
"""
