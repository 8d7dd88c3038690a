"""What a backend adds to preflight and doctor."""

from __future__ import annotations


class Checks:
    """The defaults add nothing."""
