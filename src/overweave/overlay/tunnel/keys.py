"""New keys for all hosts of a tunnel. Pure."""

from __future__ import annotations

from overweave.core.errors import Refused, refuse
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, ProvePairs, ReplaceTunnelKeys, Stage, make_plan

from .connections import refuse_part
from .interface import is_up, tunnels_of


def replace_keys(facts: FleetFacts) -> Plan:
    """The plan; empty if no host has a tunnel. Raises `Refused` unless all its hosts were named, and answer
    each other: whoever misses a new key is cut off."""
    tunnels = tunnels_of(facts)
    if not any(tunnel.settings for tunnel in tunnels.values()):
        return Plan()
    refuse_part(facts)
    refuse(
        [
            Refused("its tunnel does not reach all of its peers", host=name, hint="`fab doctor` says why")
            for name, tunnel in tunnels.items()
            if not is_up(facts.hosts[name]) or tunnel.answering < len(tunnel.entries)
        ]
    )
    keys, peers = {n: t.key for n, t in tunnels.items()}, {n: t.peers for n, t in tunnels.items()}
    return make_plan(
        Stage("keys", (ReplaceTunnelKeys("", "it was asked for", keys, peers),), guarded=True),
        Stage("proof", (ProvePairs("", "if one is red, all hosts get their keys back", facts.fleet.names),)),
    )
