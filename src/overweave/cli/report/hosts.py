"""What `fab add-host`, `remove-host` and `replace-host` did, for --json."""

from __future__ import annotations

from typing import Any

from overweave.overlay.proof.matrix import Matrix
from overweave.remote.steps import Plan

from . import data


def change(
    kind: str, hosts: tuple[str, ...], address: str, plan: Plan, proof: Matrix | None, seconds: float
) -> dict[str, Any]:
    """``kind`` is ``host-added``, ``host-removed`` or ``host-replaced``. ``address`` is the one of the host
    that left, null if unknown. ``proof`` is null if none was made."""
    return {
        "version": data.VERSION,
        "kind": kind,
        "hosts": list(hosts),
        "address": address or None,
        "changed": bool(plan),
        "seconds": round(seconds, 3),
        "stages": data.plan(plan)["stages"],
        "proof": None if proof is None else data.matrix(proof),
    }
