"""What this backend adds to preflight and doctor."""

from __future__ import annotations

from overweave.overlay.backend_checks import Checks


class SwarmChecks(Checks):
    pass
