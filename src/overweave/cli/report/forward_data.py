"""`fab forward` for ``--json``. Pure."""

from __future__ import annotations

from overweave.networks.forward.serve import Forward

from .serialise import Data, report


def line(forward: Forward) -> Data:
    return report("forward", forward, "address port network host container container_port replicas")
