"""Carries a project's data between hosts, and says who sees it."""
