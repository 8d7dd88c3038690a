"""The backend."""

from __future__ import annotations

from overweave.overlay.backend import Backend

from .checks import SwarmChecks


class SwarmBackend(Backend):
    checks = SwarmChecks()


BACKEND = SwarmBackend()
