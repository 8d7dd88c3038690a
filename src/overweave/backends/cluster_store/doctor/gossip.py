"""The gossip: partitions, engines that don't answer, and engines that have missed the end of a container."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address

from overweave.agent.gossip.serf import SerfEndpoint
from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.backends.cluster_store.facts.peer_table import parse_peer_table
from overweave.backends.cluster_store.steps.endpoints import AnnounceLeft
from overweave.checks.doctor import forwarding
from overweave.checks.doctor.engines import plan_engine_restart
from overweave.core.findings import Finding, error, note
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.remote.facts.live import Live
from overweave.remote.facts.net.namespaces import find_newest_namespace
from overweave.remote.facts.store.records import NetworkRecord
from overweave.remote.gossip.islands import find_gossip_partitions, find_unseen_peers
from overweave.remote.steps import JoinGossip, Step

SPLIT_IMPACT = "containers that start while it is split can't reach each other (moby#35807)"


def check_gossip_partitions(live: Live, places: Places) -> Iterator[Fault]:
    """Report one fault if the gossip is split into partitions, or if engines of the same partition don't see
    each other."""
    views = live.facts.views
    missing = find_unseen_peers(views)
    if not missing:
        return
    partitions = find_gossip_partitions(views)
    joins = JoinGossip(
        "", "the gossip is incomplete", {name: str(view.address) for name, view in views.items()}
    )
    if len(partitions) > 1:
        seen = "the gossip is split: " + " | ".join(", ".join(part) for part in partitions)
    else:
        seen = "not all engines see each other: " + "; ".join(
            f"{name} does not see {', '.join(others)}" for name, others in missing.items()
        )
    fix = "`overweave repair` joins the engines to each other again, without a restart"
    separated_from: dict[str, set[str]] = {}
    for name, others in missing.items():
        for other in others:
            separated_from.setdefault(name, set()).add(other)
            separated_from.setdefault(other, set()).add(name)
    lacking = forwarding.plan_missing_entries(live, places, separated_from)
    finding = error("gossip.islands", seen, matters=SPLIT_IMPACT, fix=fix).about(separated_from)
    yield Fault(finding, (joins, *lacking))


def check_gossip_answers(live: Live, places: Places) -> Iterator[Fault]:
    """Report engines that run with a cluster store's flags and don't answer on the gossip port."""
    for host, engine in live.facts.engines.items():
        address = live.vteps.get(host)
        if host in live.facts.views or host not in live.participating:
            continue
        if not address:
            seen = "its engine takes no part in the gossip, and announces no address that this host has"
            fix = (
                "compare `--cluster-advertise` in `systemctl cat docker` with `ip address` there, then run "
                "`overweave deploy-overlay`"
            )
            steps: tuple[Step, ...] = ()
        else:
            seen = (
                f"its engine takes no part in the gossip: nothing answers at {address}:{GOSSIP_PORT}, "
                "seen from the host"
            )
            fix, steps = plan_engine_restart(live, host, seen, engine)
        yield Fault(error("gossip.silent", seen, matters=SPLIT_IMPACT, fix=fix, host=host), steps)


def check_outdated_peer_entries(live: Live, places: Places) -> list[Fault]:
    """Report Docker engines that still map a container address to the host where it used to be. These
    findings are only informational: `forwarding.check_forwarding_entries` reports the error if traffic is
    broken.

    Such an engine ignores every later container with that address on another host. There are two causes:

    - The engine missed the gossip event that the container had left.
    - The engine got an ARP request for an address without a neighbour entry, asked the gossip, and filed
      the answer under the endpoint id "dummy". When the container leaves, only the entry under its real id
      is removed. Two containers on one host can cause this, since local containers have no neighbour
      entries.

    The repair sends the engine the missing event. Correcting the kernel's entries would help only until
    the address moves again (measured on 20.10.5).
    """
    matters = "it can't reach a container that has this address on another host (moby#52661)"
    fix = "`overweave repair` tells the engine that the container is gone"
    faults: dict[Finding, Fault] = {}
    hosts = {vtep: host for host, vtep in live.vteps.items()}
    for host, view in live.facts.views.items():
        for network, gone in find_outdated_peer_entries(live, places, host):
            former_host = hosts.get(gone.vtep, gone.vtep)
            seen = (
                f"its engine still expects {gone.address} ({network}) on {former_host}, "
                "where no container has it"
            )
            finding = note("rows.former", seen, matters=matters, fix=fix, host=host)
            earlier = faults[finding].remedies if finding in faults else ()
            faults[finding] = Fault(finding, (*earlier, AnnounceLeft(host, seen, str(view.address), (gone,))))
    return list(faults.values())


def find_outdated_peer_entries(live: Live, places: Places, host: str) -> Iterator[tuple[str, SerfEndpoint]]:
    """Yield the entries in an engine's peer table that no container matches, each with the name of its
    network."""
    table = parse_peer_table(live.hosts[host].journal)
    if not table or live.records is None:
        return
    used = {(*place.key, place.vtep) for place in places.live.values()}
    used |= {(e.network, e.address, e.locator) for e in live.records.endpoints}
    for network in live.records.networks.values():
        namespace = find_newest_namespace(live.hosts[host].docker, network.id)
        fdb = (
            {(entry.mac, entry.vtep) for entry in namespace.forwarding if entry.permanent}
            if namespace
            else set()
        )
        for (address, mac), peers in table.items():
            mask = _find_netmask(network, address)
            # The journal names no network, and may be older than this one: something has to confirm it.
            current = len(peers) > 1 and any(peer.endpoint in places.live for peer in peers)
            for peer in peers if mask else ():
                unused = (network.id, address, peer.vtep) not in used and peer.vtep not in places.others
                if unused and not peer.local and (current or (mac, peer.vtep) in fdb):
                    yield (
                        network.name,
                        SerfEndpoint(peer.vtep, network.id, peer.endpoint, address, mask, mac),
                    )


def _find_netmask(network: NetworkRecord, address: str) -> str:
    """Return the netmask of the network's subnet that contains this address, or "" if none does."""
    return next((str(s.subnet.netmask) for s in network.subnets if IPv4Address(address) in s.subnet), "")
