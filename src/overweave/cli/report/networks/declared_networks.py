"""The networks of an inventory, as text and for ``--json``: what differs, what is done, and the proofs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.checks.proof.matrix import Matrix
from overweave.cli.report import data, plan_text
from overweave.cli.report.serialise import JsonObject, pick_attributes, to_json_value
from overweave.deploy.declared.network_changes import NetworkDrift
from overweave.deploy.declared.plan import Reconciliation
from overweave.network.planning import anchor


def render_reconciliation(reconciliation: Reconciliation, host_order: Sequence[str]) -> RenderableType:
    """Render the preview of `overweave apply-networks`: how networks differ from the inventory, any reasons
    to refuse, the plan, and listed containers that don't exist."""
    parts: list[RenderableType] = []
    for drift in reconciliation.drift:
        parts.append(Text.assemble((f"{drift.host}: ", "bold"), f"network {drift.network} differs"))
        for difference in drift.differences:
            parts.append(
                Text(
                    f"  {difference.attribute}: is {difference.is_}, wanted {difference.wanted}",
                    style="yellow",
                )
            )
    for refusal in reconciliation.refused:
        parts.append(Text.assemble(("REFUSED ", "bold red"), str(refusal)))
    if reconciliation.plan or not reconciliation.refused:
        parts.append(plan_text.render_plan(reconciliation.plan, host_order))
    if reconciliation.harmed:
        parts.append(Text(anchor.format_restart_warning(reconciliation.harmed), style="yellow"))
    return Group(*parts, *render_missing_containers(reconciliation))


def render_missing_containers(reconciliation: Reconciliation) -> list[Text]:
    """Return a line for each container that should be connected but does not exist."""
    places = dict.fromkeys((joining.host, joining.container) for joining in reconciliation.waiting)
    return [
        Text(f"{name} is not on {host} yet: apply again when it is", style="dim") for host, name in places
    ]


def networks_plan_to_json(reconciliation: Reconciliation) -> JsonObject:
    """Return the JSON report of the plan before it is applied, with any reasons to refuse it."""
    return data.plan(
        reconciliation.plan,
        kind="networks-plan",
        drift=reconciliation.drift,
        waiting=[
            pick_attributes(joining, "host container") for joining in dict.fromkeys(reconciliation.waiting)
        ],
        refused=[
            pick_attributes(refusal, "host why hint", why=refusal.message)
            for refusal in reconciliation.refused
        ],
    )


def applied_networks_to_json(reconciliation: Reconciliation, proofs: Mapping[str, Matrix]) -> JsonObject:
    """Return the JSON report of `overweave apply-networks`. ``proofs`` has each network's connectivity
    test."""
    # Without a proof it is neither true nor false: nothing was proven now.
    green = all(matrix.green for matrix in proofs.values()) if proofs else None
    result = {"kind": "networks", "changed": bool(reconciliation.plan), "green": green}
    return networks_plan_to_json(reconciliation) | result | {"proofs": to_json_value(proofs)}


@to_json_value.register
def _drift_to_json(drift: NetworkDrift) -> JsonObject:
    changes = [{"attribute": d.attribute, "is": d.is_, "wanted": d.wanted} for d in drift.differences]
    return pick_attributes(drift, "host network ours", differences=changes)
