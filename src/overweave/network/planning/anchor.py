"""The container that keeps a host in the overlay. Pure.

When the last container on a host leaves an overlay, engines from 17.12 to 20.10 have a bug: the thread that
watched the overlay's namespace goes back to the engine's pool without leaving that namespace (libnetwork,
``watchMiss``). Every later connection from that thread fails with "network is unreachable": to the store, the
gossip or a registry. Names stop resolving on that host (moby#39036, moby#39372, libnetwork#1838). Measured on
20.10.5: each container that came and went alone left one such thread, and none did while another container
stayed.

So one small container, of a megabyte, stays on every host, and the probes of a proof do no harm.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.core.declared_networks import DECLARED_NETWORK_LABEL
from overweave.core.model import (
    ANCHOR_LABEL,
    OWN_IMAGE,
    OWN_LOG_CONFIG,
    SPEC_LABEL,
    Fleet,
    compute_spec_digest,
)
from overweave.core.names import make_container_name, make_valid_name
from overweave.fleet.interface.lookup import backend_of
from overweave.network.engines.images import choose_probe_image
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.engine import Container, Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveContainer, RunContainer, abbreviate_names

LEFT_OVERLAY_REASON = "its last container has left the old network (moby#39036)"
SLEEP_FOREVER_SECONDS = 2**31 - 1
"""How long an anchor sleeps. Not every `sleep` accepts "infinity"."""


def make_anchor_name(fleet: Fleet, host: str) -> str:
    """Return the name of the idle anchor container that keeps this host on the overlay."""
    return make_container_name(f"{ANCHOR_PREFIX}{fleet.network.name}", host)


def build_anchor_spec(fleet: Fleet, host: HostFacts) -> dict[str, Any]:
    """Return the body of ``POST /containers/create`` for the idle anchor container that keeps a host on the
    overlay. It is stopped by SIGKILL, because process 1 ignores SIGTERM and would delay the engine's own stop
    by 10 s."""
    network, image = fleet.network.name, choose_probe_image(fleet, host)
    body: dict[str, Any] = {
        "Image": image,
        "Entrypoint": ["sleep"] if image == OWN_IMAGE else ["sh", "-c"],
        "Cmd": [str(SLEEP_FOREVER_SECONDS) if image == OWN_IMAGE else "while :; do sleep 86400; done"],
        "StopSignal": "SIGKILL",
        "HostConfig": {"NetworkMode": network, "RestartPolicy": {"Name": "always"}},
        "NetworkingConfig": {"EndpointsConfig": {network: {}}},
    }
    labels = {SPEC_LABEL: compute_spec_digest(body), ANCHOR_LABEL: network}
    # The log's settings are not in the digest, because a running anchor needs no other ones.
    return body | {"HostConfig": body["HostConfig"] | {"LogConfig": OWN_LOG_CONFIG}, "Labels": labels}


def adapt_to_listed_network(step: RunContainer, network: str, address: str) -> RunContainer:
    """Return a copy of ``step`` whose container joins ``network`` and is labelled as created for that
    inventory entry. ``address`` is its static IP, or "" for none."""
    endpoint = {"IPAMConfig": {"IPv4Address": address}} if address else {}
    labels = {**step.spec["Labels"], DECLARED_NETWORK_LABEL: network}
    spec = {**step.spec, "Labels": labels, "NetworkingConfig": {"EndpointsConfig": {network: endpoint}}}
    return replace(step, spec=spec)


def find_anchors(fleet: Fleet, engine: Engine | Absent) -> tuple[Container, ...]:
    """Return an engine's idle anchor containers, which keep it on the fleet's network. They are found by
    label, not by name."""
    containers = engine.containers if isinstance(engine, Engine) else ()
    return tuple(c for c in containers if c.labels.get(ANCHOR_LABEL) == fleet.network.name)


def find_running_anchors(facts: FleetFacts) -> dict[str, str]:
    """Return, by host, the name of the running anchor: the idle container that keeps the host on the
    network."""
    existing = {name: find_anchors(facts.fleet, facts.hosts[name].engine) for name in facts.fleet.names}
    return {
        name: c.name
        for name, containers in existing.items()
        for c in reversed([*containers])
        if c.running and c.networks
    }


def find_listed_network_anchors(host: HostFacts) -> tuple[Container, ...]:
    """Return the idle anchor containers that `apply-networks` started to keep a host on the inventory's
    additional networks."""
    return tuple(
        c for c in host.containers if ANCHOR_LABEL in c.labels and DECLARED_NETWORK_LABEL in c.labels
    )


def has_container_on(host: HostFacts, network: str) -> bool:
    """Return whether a running or paused container keeps a host in an overlay."""
    return any((c.running or c.paused) and network in c.networks for c in host.containers)


def format_restart_warning(hosts: Iterable[str]) -> str:
    """Return the warning that these hosts' engines will need a restart, because their last container leaves
    an overlay (moby#39036)."""
    return (
        f"the engines of {abbreviate_names(hosts)} leave an overlay, and then reach their store only now and "
        "then (moby#39036): afterwards, `overweave repair` restarts them"
    )


def plan_anchors(
    facts: FleetFacts, *, already_removed: bool, network_recreated: bool
) -> list[RemoveContainer | RunContainer]:
    """Plan the steps that leave each undrained host with exactly one anchor: the idle container that keeps it
    on the overlay.

    A stopped anchor is replaced, because its network may have been recreated. An anchor is also replaced if
    it lost the network when its host left the swarm, or if an earlier version gave it a name too long for
    DNS, so that other hosts don't find it.

    ``already_removed`` says that earlier steps remove the existing anchors, and ``network_recreated`` that
    they create the network.
    """
    fleet = facts.fleet
    steps: list[RemoveContainer | RunContainer] = []
    drained_hosts = backend_of(fleet).drained(facts)
    for host in fleet.names:
        wanted = build_anchor_spec(fleet, facts.hosts[host])
        existing = () if already_removed else find_anchors(fleet, facts.hosts[host].engine)
        if host in drained_hosts:
            steps += (
                RemoveContainer(host, f"its node is set to {drained_hosts[host]}", c.name) for c in existing
            )
            continue
        healthy = [
            c
            for c in existing
            if c.running
            and fleet.network.name in c.networks
            and make_valid_name(c.name) == c.name
            and c.labels.get(SPEC_LABEL) == wanted["Labels"][SPEC_LABEL]
        ]
        keep = [] if network_recreated else healthy[:1]
        anchor_name = make_anchor_name(fleet, host)
        # An anchor with a name from an earlier inventory is as good, but one is enough.
        removals = [
            RemoveContainer(host, "one anchor is enough" if keep else "it is stopped or outdated", c.name)
            for c in existing
            if c not in keep and (keep or c.name != anchor_name)
        ]
        if not keep:
            replace = any(c.name == anchor_name for c in existing)
            why = "it is stopped or outdated" if replace else "it keeps the host in the overlay"
            run = RunContainer(host, why, anchor_name, wanted, replace=replace)
            # The host must always have an anchor on a network that stays.
            steps += [*removals, run] if network_recreated else [run, *removals]
        else:
            steps += removals
    return steps
