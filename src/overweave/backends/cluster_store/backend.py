"""The backend."""

from __future__ import annotations

from overweave.overlay.backend import Backend

from .checks import ClusterStoreChecks


class ClusterStoreBackend(Backend):
    checks = ClusterStoreChecks()


BACKEND = ClusterStoreBackend()
