"""Judges whether a move to another network has cut a host's containers off. Pure."""

from __future__ import annotations

from collections.abc import Collection

from overweave.agent.model.labels import ROUTED_LABEL
from overweave.core.errors import OverweaveError
from overweave.core.grouping import group_by_key
from overweave.remote.steps import Plan, RemoveNetwork, abbreviate_names
from overweave.remote.steps.endpoints import DetachContainer

from .matrix import Matrix


def find_adopted_networks(plan: Plan) -> dict[str, list[str]]:
    """Return the hosts whose containers the plan moves from a local bridge, by the network's name.

    A host's own rules may let only that bridge through. A routed network is left out: it is replaced because
    it is outdated or does not fit, and a rollback would bring that fault back.
    """
    in_use = {(step.host, step.network) for step in plan.steps if isinstance(step, DetachContainer)}
    removals = (s for s in plan.steps if isinstance(s, RemoveNetwork) and (s.host, s.name) in in_use)
    return group_by_key(
        (s.name, s.host) for s in removals if s.former and ROUTED_LABEL not in s.former["Labels"]
    )


def require_connected_hosts(network: str, hosts: Collection[str], matrix: Matrix) -> None:
    """Raise if one of these hosts has lost its way out, or reaches no other host.

    A single red pair is no reason to go back, since the local bridge did not reach that host either.
    """
    cut_off = {result.source for result in matrix.egress if result.failed}
    cut_off |= {pair.source for pair in matrix.red} - {p.source for p in matrix.pairs if not p.failed}
    if names := abbreviate_names(host for host in hosts if host in cut_off):
        seen = "".join(f": {cause.seen}" for cause in matrix.causes[:1])
        raise OverweaveError(
            f"the move to network {network} cuts off the containers on {names}{seen}",
            hint="look there for firewall rules that name the former bridge or its subnet "
            "(`nft list ruleset`, `iptables -S`), allow the new network too, and run the same command again",
        )
