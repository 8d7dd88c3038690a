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
from typing import Any

from overweave.core.declared_networks import LABEL
from overweave.core.model import (
    ANCHOR_LABEL,
    ANCHOR_PREFIX,
    OWN_IMAGE,
    OWN_LOG,
    SPEC_LABEL,
    Fleet,
    spec_digest,
)
from overweave.core.names import container_name, valid_name
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Container, Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveContainer, RunContainer, some

from .images import probe_image
from .interface.lookup import backend_of

FOREVER = 2**31 - 1
"""Seconds. Not every `sleep` knows "infinity"."""


def name(fleet: Fleet, host: str) -> str:
    return container_name(f"{ANCHOR_PREFIX}{fleet.network.name}", host)


def spec(fleet: Fleet, host: HostFacts) -> dict[str, Any]:
    """The body of ``POST /containers/create``. It stops by SIGKILL, because process 1 ignores SIGTERM, and
    would delay the engine's own stop by 10 s."""
    network, image = fleet.network.name, probe_image(fleet, host)
    body: dict[str, Any] = {
        "Image": image,
        "Entrypoint": ["sleep"] if image == OWN_IMAGE else ["sh", "-c"],
        "Cmd": [str(FOREVER) if image == OWN_IMAGE else "while :; do sleep 86400; done"],
        "StopSignal": "SIGKILL",
        "HostConfig": {"NetworkMode": network, "RestartPolicy": {"Name": "always"}},
        "NetworkingConfig": {"EndpointsConfig": {network: {}}},
    }
    labels = {SPEC_LABEL: spec_digest(body), ANCHOR_LABEL: network}
    # The log's settings are not in the digest, because a running anchor needs no other ones.
    return body | {"HostConfig": body["HostConfig"] | {"LogConfig": OWN_LOG}, "Labels": labels}


def existing_anchors(fleet: Fleet, engine: Engine | Absent) -> tuple[Container, ...]:
    """The network's anchors on a host, under any name."""
    containers = engine.containers if isinstance(engine, Engine) else ()
    return tuple(c for c in containers if c.labels.get(ANCHOR_LABEL) == fleet.network.name)


def of_listed_networks(host: HostFacts) -> tuple[Container, ...]:
    """The anchors that `apply-networks` has started on a host."""
    return tuple(c for c in host.containers if ANCHOR_LABEL in c.labels and LABEL in c.labels)


def is_held(host: HostFacts, network: str) -> bool:
    """Whether any container keeps a host in an overlay."""
    return any((c.running or c.paused) and network in c.networks for c in host.containers)


def needs_restart(hosts: Iterable[str]) -> str:
    """What to tell about hosts whose last container leaves an overlay."""
    return (
        f"the engines of {some(hosts)} leave an overlay, and then reach their store only now and then "
        "(moby#39036): afterwards, `fab repair` restarts them"
    )


def anchors(facts: FleetFacts, *, gone: bool, anew: bool) -> list[RemoveContainer | RunContainer]:
    """The steps to one anchor on each host. An anchor that is stopped is replaced, as its network may be
    another now. So is one that runs without the network: its host has left the swarm and come back. And one
    whose name is too long for DNS, as earlier versions made them: other hosts don't find it.

    ``gone``: earlier steps remove the existing anchors. ``anew``: they create the network anew.
    """
    fleet = facts.fleet
    steps: list[RemoveContainer | RunContainer] = []
    closed = backend_of(fleet).drained(facts)
    for host in fleet.names:
        wanted = spec(fleet, facts.hosts[host])
        old = () if gone else existing_anchors(fleet, facts.hosts[host].engine)
        if host in closed:
            steps += (RemoveContainer(host, f"its node is set to {closed[host]}", c.name) for c in old)
            continue
        good = [
            c
            for c in old
            if c.running
            and fleet.network.name in c.networks
            and valid_name(c.name) == c.name
            and c.labels.get(SPEC_LABEL) == wanted["Labels"][SPEC_LABEL]
        ]
        keep = [] if anew else good[:1]
        own = name(fleet, host)
        # An anchor with a name from an earlier inventory is as good, but one is enough.
        removals = [
            RemoveContainer(host, "one anchor is enough" if keep else "it is stopped or outdated", c.name)
            for c in old
            if c not in keep and (keep or c.name != own)
        ]
        if not keep:
            replace = any(c.name == own for c in old)
            why = "it is stopped or outdated" if replace else "it keeps the host in the overlay"
            run = RunContainer(host, why, own, wanted, replace=replace)
            # The host must always have an anchor on a network that stays.
            steps += [*removals, run] if anew else [run, *removals]
        else:
            steps += removals
    return steps
