"""The swarm: do its managers work, and is each host one of its nodes?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from overweave.backends.swarm import expiry
from overweave.backends.swarm.endpoints import find_manager_ports
from overweave.backends.swarm.managers import describe_single_manager, list_locked_managers, plan_unlock
from overweave.backends.swarm.nodes import find_drained_hosts, list_foreign_nodes
from overweave.backends.swarm.preflight.swarm_nodes import UNAVAILABLE_IMPACT, describe_unavailable_nodes
from overweave.backends.swarm.status import describe_unlisted
from overweave.backends.swarm.strays import StrayKind, find_stray_hosts
from overweave.checks.doctor.engines import DEPLOY_HINT
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.errors import Refused
from overweave.core.findings import error, note, warning
from overweave.core.printable import to_safe_line
from overweave.fleet.fault import Fault
from overweave.fleet.networks import focus_on_network, list_networks
from overweave.fleet.places import Places
from overweave.network.engines.dead_engine import get_fatal_log_line
from overweave.network.engines.restarts import make_restart_step
from overweave.network.planning.anchor import find_anchors
from overweave.remote.facts.live import Live
from overweave.remote.facts.swarm.nodes import LOCKED, REACHABLE

LOCKED_IMPACT = "it takes no part in the swarm, and no container on the swarm's networks starts there"
UNKNOWN_PEER = "unknown"
"""What Docker shows in place of the address of a network's peer that is no member of the gossip."""
SPLIT_GOSSIP_IMPACT = "containers that start while it is split can't reach each other"
NODE_GRACE_SECONDS = 10.0
"""For how many seconds a node may be away: an engine that starts finds its managers in that time."""
CHECK_BY_STRAY_KIND = {
    StrayKind.CLONE: "swarm.clone",
    StrayKind.UNDER_WAY: "swarm.address",
    StrayKind.LEFT: "swarm.node",
    StrayKind.CUT_OFF: "swarm.node",
    StrayKind.EXPIRED: expiry.CHECK,
    StrayKind.TWICE: "swarm.duplicate",
}
ADVICE_BY_STRAY_KIND = {
    StrayKind.LEFT: (
        "its containers have lost the swarm's networks, and their aliases there",
        "`overweave repair` lets it join again, with the networks and addresses that the managers remember",
    ),
    StrayKind.CUT_OFF: (
        "its engine does not learn of networks, nor of containers on other hosts",
        "`overweave repair` lets it leave and join again, with its containers",
    ),
    StrayKind.TWICE: (
        "that record keeps the addresses of its containers, and a manager's vote",
        "`overweave repair` removes it, and gives the containers their networks back",
    ),
}
"""The impact and the fix for each kind of stray host."""


def check_locked_managers(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each manager that waits for the swarm's unlock key. The fault includes a repair if
    an unlocked manager can supply the key."""
    message = "its manager is locked: it has waited for the swarm's unlock key since its engine started"
    for host in list_locked_managers(live.facts):
        try:
            steps = tuple(step for step in plan_unlock(live.facts).steps if step.host == host)
            fix = "`overweave repair` unlocks it with the key that another manager knows"
        except Refused as e:
            steps, fix = (), e.hint
        yield Fault(error("swarm.locked", message, matters=LOCKED_IMPACT, fix=fix, host=host), steps)


def check_managers(live: Live, places: Places) -> Iterator[Fault]:
    """Yield faults for a missing leader, unreachable managers, and a single one or an even number."""
    swarm = live.facts.swarm
    locked_hosts = list_locked_managers(live.facts)
    if swarm is None or not swarm.leader:
        message = "the swarm has no leader" if swarm else "no manager of the swarm answers"
        matters = "no container can join its networks or leave them; what runs goes on"
        if locked_hosts:
            fix = "unlock its managers"
        elif any(engine.swarm or not engine.running for engine in live.facts.engines.values()):
            fix = "start the managers that are down; if most of them are lost for good, `overweave "
            fix += "runbook.recover-lost-swarm --from HOST` goes on with one that is left"
        else:
            fix = "`overweave deploy-overlay` initializes a swarm: no engine is in one"
        finding = error("swarm.leader", message, matters=matters, fix=fix).about(live.fleet.managers)
        yield Fault(finding, moment=NODE_GRACE_SECONDS)
        return
    voting = [node for node in swarm.nodes.values() if node.manager]
    explained = {live.facts.node_id(host) for host in locked_hosts}
    explained |= {
        live.facts.node_id(name) for name, host in live.facts.hosts.items() if get_fatal_log_line(host)
    }
    explained |= {record.id for stray in find_stray_hosts(live.facts) for record in stray.records}
    for node in voting:
        if node.manager != REACHABLE and node.id not in explained:
            message = f"manager {node.name} ({node.address}) is {to_safe_line(node.manager, 40)}"
            host = next((name for name in live.facts.hosts if live.facts.node_id(name) == node.id), node.name)
            fix = f"does its TCP {_format_manager_ports(live)} answer?"
            if host not in live.facts.hosts:
                demotion = f"`docker node demote {swarm.called(node)}` if it is gone for good"
                fix = f"is its host up, and {fix} {demotion}"
            yield Fault(error("swarm.manager", message, fix=fix).about([host]), moment=NODE_GRACE_SECONDS)
    if single := describe_single_manager(live.facts):
        yield Fault(single)
    if len(voting) % 2 == 0:
        message = f"the swarm has {len(voting)} managers"
        matters = (
            f"they tolerate no more failures than {len(voting) - 1}, and there is one more that can fail"
        )
        fix = "set an odd number with `swarm: managers:`"
        yield Fault(warning("swarm.managers", message, matters=matters, fix=fix))


def check_nodes(live: Live, places: Places) -> Iterator[Fault]:
    """Yield faults for hosts that are not ready nodes, and for nodes outside the fleet."""
    swarm = live.facts.swarm
    if swarm is None:
        return
    stray_by_host = {stray.host: stray for stray in find_stray_hosts(live.facts)}
    fleet_node_ids = {record.id for stray in stray_by_host.values() for record in stray.records}
    port = _format_manager_ports(live)
    for host, host_facts in live.facts.hosts.items():
        if host in stray_by_host:
            continue
        if not host_facts.running or host_facts.member.state == LOCKED:
            node_id = live.facts.node_id(host)
            namesake_ids = {
                node.id for node in swarm.nodes.values() if node.name == host_facts.identity.hostname
            }
            fleet_node_ids |= {node_id} if node_id else namesake_ids
            continue
        node = swarm.nodes.get(host_facts.member.node)
        if node is None:
            yield Fault(
                error("swarm.node", "the engine is not a node of the swarm", fix=DEPLOY_HINT, host=host)
            )
            continue
        fleet_node_ids.add(node.id)
        if node.state != "ready":
            message = f"its node is {to_safe_line(node.state, 40)}, as the managers see it"
            matters = "its engine does not learn of networks, nor of containers on other hosts"
            fix = f"see `journalctl -u docker` on it: does TCP {port} of a manager answer?"
            fault = error("swarm.node", message, matters=matters, fix=fix, host=host)
            # One manager is enough for a node.
            fault = fault.about(live.fleet.managers if len(live.fleet.managers) == 1 else ())
            yield Fault(fault, moment=NODE_GRACE_SECONDS)
    for node in swarm.nodes.values():
        if node.id not in fleet_node_ids and node.state != "ready" and not node.manager:
            message = f"node {node.name} ({node.address}), which is none of these hosts, is {node.state}"
            fix = f"`docker node rm {node.id[:12]}` if it is gone for good"
            yield Fault(note("swarm.others", message, fix=fix))
    for node in list_foreign_nodes(live.facts):
        if node.id not in fleet_node_ids and node.ready:
            fix = f"add it to the inventory, or to -H; `overweave remove-host {node.address}` takes it out"
            message, matters = describe_unlisted(node), "nothing checks or proves it"
            yield Fault(warning("nodes.strangers", message, matters=matters, fix=fix))


def check_stray_hosts(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each host that has lost its swarm node, or is listed as two nodes.

    Clones and unfinished rejoins are reported by the preflight checks.
    """
    for stray in find_stray_hosts(live.facts):
        if stray.kind in ADVICE_BY_STRAY_KIND:
            matters, fix = ADVICE_BY_STRAY_KIND[stray.kind]
            fault = error(
                CHECK_BY_STRAY_KIND[stray.kind], stray.seen, matters=matters, fix=fix, host=stray.host
            )
            yield Fault(fault, moment=NODE_GRACE_SECONDS) if stray.kind is StrayKind.CUT_OFF else Fault(fault)


def check_node_availability(live: Live, places: Places) -> Iterator[Fault]:
    """Yield a fault for each drained or paused node.

    Such a node refuses even `docker run` on an overlay, because the attachment is a swarm task. The fault
    is a warning if the deployment has skipped the node on every network, and otherwise an error.
    """
    left_out = set(live.fleet.names)
    for network in list_networks(live.facts):
        facts = focus_on_network(live.facts, network)
        left_out &= {
            n for n in find_drained_hosts(facts) if not find_anchors(facts.fleet, facts.hosts[n].engine)
        }
    for host, (message, fix) in describe_unavailable_nodes(live.facts, live.fleet.names).items():
        make_finding = warning if host in left_out else error
        yield Fault(
            make_finding("swarm.availability", message, matters=UNAVAILABLE_IMPACT, fix=fix, host=host)
        )


def check_node_certificates(live: Live, places: Places) -> list[Fault]:
    """Return faults for node certificates that have expired, or that their engine should have renewed by
    now."""
    faults = [
        Fault(found, moment=expiry.RENEWAL_SECONDS if expiry.is_renewing(live.facts, found.host) else 0)
        for found in expiry.check_expired_nodes(live.facts)
    ]
    port = _format_manager_ports(live)
    for host, host_facts in live.facts.hosts.items():
        certificate = host_facts.node_certificate
        if certificate is None or certificate.ended or not certificate.is_renewal_overdue:
            continue
        day = f"{certificate.ends:%Y-%m-%d}"
        message = (
            f"its certificate as a node of the swarm expires on {day}, and its engine has not renewed it"
        )
        fix = (
            f"does it reach TCP {port} of the managers, and does the swarm have a leader? `overweave "
            "rotate-certificates` renews all of them"
            if host_facts.running
            else "start it before that day: `systemctl start docker`"
        )
        matters = "from then on its engine can't be in the swarm (moby#42660)"
        faults.append(Fault(warning("swarm.certificate", message, matters=matters, fix=fix, host=host)))
    return faults


def check_network_gossip(live: Live, places: Places) -> list[Fault]:
    """Return faults for engines that don't see each other in a network's gossip.

    Each network of a swarm has its own gossip, between the engines that have containers on it.
    """
    faults, displaced, unaware = [], {}, {}
    for network in live.networks.values():
        # Engines gossip at the address that they joined with, which may not be the one that takes VXLAN.
        hosts = {place.host for place in places.list_on_network(network.id) if place.vtep}
        joined_at = {host: live.facts.hosts[host].member.address for host in live.hosts if host in hosts}
        for host, at in joined_at.items():
            if not (peers := live.hosts[host].peers.get(network.id)) or at in peers:
                continue
            views = (live.hosts[other].peers.get(network.id) for other in joined_at if other != host)
            if UNKNOWN_PEER in peers and all(view is None or at in view for view in views):
                unaware[host] = _make_unaware_note(host)
            else:
                displaced[host] = _make_displaced_fault(live, host)
        joined_at = {host: address for host, address in joined_at.items() if host not in displaced}
        unseen = {
            host: [other for other, address in joined_at.items() if other != host and address not in peers]
            for host in joined_at
            if (peers := live.hosts[host].peers.get(network.id)) is not None
        }
        missing_counts = Counter(
            end for host, missing in unseen.items() for other in missing for end in (other, host)
        )
        for host, missing in unseen.items():
            if missing:
                message = f"the engine does not see {', '.join(missing)} in the gossip of {network.name}"
                # The engine that lacks most others is the one that fell out.
                isolated_host = max(host, missing[0], key=missing_counts.__getitem__)
                fix = (
                    "`overweave validate-overlay` tests the path between them. If that is open, and this "
                    "lasts for "
                    f"more than a minute: `{RESTART_COMMAND}` on {isolated_host}"
                )
                fault = error("swarm.gossip", message, matters=SPLIT_GOSSIP_IMPACT, fix=fix, host=host).about(
                    missing
                )
                faults.append(Fault(fault, moment=NODE_GRACE_SECONDS))
    return [*(unaware | displaced).values(), *faults]


def _make_unaware_note(host: str) -> Fault:
    """Build the note that an engine takes part in the gossip, but no longer lists itself as a member.

    An engine that is back from a crash before the others have missed it hears of its former self, and takes
    that for its successor. This happens before it joins any network, so names and traffic work, also for new
    containers and networks (measured with 28.5).
    """
    message = "since a crash and a quick restart, the engine does not list itself in the gossip"
    matters = "its containers work, but after a split of the gossip it does not call the managers again"
    fix = f"`{RESTART_COMMAND}` there, when its containers may restart"
    return Fault(note("swarm.gossip", message, matters=matters, fix=fix, host=host))


def _make_displaced_fault(live: Live, host: str) -> Fault:
    """Build the fault that a host's Docker engine was dropped from the network gossip; the repair restarts
    it.

    A cloned machine causes this: the gossip treats a new member at a known address as the old member
    restarted. The original stays excluded even after the clone is gone (measured with 28.5).
    """
    message = "the gossip has dropped this engine, as it does when a clone comes with its address"
    finding = error(
        "swarm.gossip",
        message,
        matters=SPLIT_GOSSIP_IMPACT,
        fix="`overweave repair` restarts the engine",
        host=host,
    )
    return Fault(
        finding,
        (make_restart_step(host, message, live.facts.hosts[host].engine, same=True),),
        NODE_GRACE_SECONDS,
    )


def _format_manager_ports(live: Live) -> str:
    return " or ".join(map(str, sorted({*find_manager_ports(live.facts).values()})))
