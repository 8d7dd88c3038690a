"""Which hosts are part of the fleet's network already, and at which addresses. Pure."""

from __future__ import annotations

import re

from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import ADVERTISE_FLAG, HostFacts

from .tunnel_interface import is_in_overlay


def find_member_addresses(facts: FleetFacts) -> dict[str, str]:
    """Return the address by which the others know each host that has joined them, even if its engine is
    down. It is "" if only a running engine could tell."""
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    if backend_of(facts.fleet).traits.routes_on_hosts:
        return {host.name: agent.advertised for host in hosts if (agent := host.network_agent)}
    return {
        host.name: host.advertised or _read_drop_in_address(host) for host in hosts if is_in_overlay(host)
    }


def _read_drop_in_address(host: HostFacts) -> str:
    flag = re.search(rf"{ADVERTISE_FLAG}([\d.]+):", host.drop_in)
    return normalize_ipv4(flag[1]) if flag else ""
