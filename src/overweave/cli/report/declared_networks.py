"""The networks of an inventory, as text and for ``--json``: what differs, what is done, and the proofs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.networks.declared.network_changes import Drift
from overweave.networks.declared.plan import Reconciliation
from overweave.overlay import anchor
from overweave.overlay.proof.matrix import Matrix

from . import data, text
from .serialise import Data, keys, plain


def differences(reconciliation: Reconciliation, order: Sequence[str]) -> RenderableType:
    """Drift by name, what forbids the plan, the plan, and the containers that are missing."""
    parts: list[RenderableType] = []
    for drift in reconciliation.drift:
        parts.append(Text.assemble((f"{drift.host}: ", "bold"), f"network {drift.network} differs"))
        for d in drift.differences:
            parts.append(Text(f"  {d.attribute}: is {d.is_}, wanted {d.wanted}", style="yellow"))
    for e in reconciliation.refused:
        parts.append(Text.assemble(("REFUSED ", "bold red"), str(e)))
    if reconciliation.plan or not reconciliation.refused:
        parts.append(text.plan(reconciliation.plan, order))
    if reconciliation.harmed:
        parts.append(Text(anchor.needs_restart(reconciliation.harmed), style="yellow"))
    return Group(*parts, *waiting(reconciliation))


def waiting(reconciliation: Reconciliation) -> list[Text]:
    """The containers that are to be connected, and don't exist."""
    places = dict.fromkeys((joining.host, joining.container) for joining in reconciliation.waiting)
    return [
        Text(f"{name} is not on {host} yet: apply again when it is", style="dim") for host, name in places
    ]


def decided(reconciliation: Reconciliation) -> Data:
    """The decision, before anything is done. It may also be that something forbids the plan."""
    return data.plan(
        reconciliation.plan,
        kind="networks-plan",
        drift=reconciliation.drift,
        waiting=[keys(joining, "host container") for joining in dict.fromkeys(reconciliation.waiting)],
        refused=[keys(e, "host why hint", why=e.message) for e in reconciliation.refused],
    )


def applied(reconciliation: Reconciliation, proofs: Mapping[str, Matrix]) -> Data:
    # Without a proof it is neither true nor false: nothing was proven now.
    green = all(matrix.green for matrix in proofs.values()) if proofs else None
    result = {"kind": "networks", "changed": bool(reconciliation.plan), "green": green}
    return decided(reconciliation) | result | {"proofs": plain(proofs)}


@plain.register
def _drift(drift: Drift) -> Data:
    changes = [{"attribute": d.attribute, "is": d.is_, "wanted": d.wanted} for d in drift.differences]
    return keys(drift, "host network ours", differences=changes)
