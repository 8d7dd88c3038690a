"""The swarm: do its managers work, and is each host one of its nodes?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from overweave.backends.swarm.endpoints import manager_ports
from overweave.backends.swarm.managers import locked_managers, plan_unlock
from overweave.backends.swarm.nodes import drained, foreign_nodes
from overweave.backends.swarm.preflight.swarm_nodes import CLOSED
from overweave.backends.swarm.preflight.swarm_nodes import closed as nodes_closed
from overweave.backends.swarm.status import describe_unlisted
from overweave.backends.swarm.strays import Kind, strays
from overweave.core.errors import Refused
from overweave.core.findings import error, note, warning
from overweave.core.printable import one_line
from overweave.overlay.anchor import existing_anchors
from overweave.overlay.dead_engine import last_words
from overweave.overlay.doctor.engines import DEPLOY
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.overlay.restarts import restart
from overweave.remote.facts.live import Live
from overweave.remote.facts.swarm.nodes import LOCKED, REACHABLE

LOCKED_MATTERS = "it takes no part in the swarm, and no container on the swarm's networks starts there"
MATTERS = "containers that start while it is split can't reach each other"
SECONDS = 10.0
"""For how many seconds a node may be away: an engine that starts finds its managers in that time."""
CHECK_OF = {
    Kind.CLONE: "swarm.clone",
    Kind.UNDER_WAY: "swarm.address",
    Kind.LEFT: "swarm.node",
    Kind.CUT_OFF: "swarm.node",
    Kind.TWICE: "swarm.duplicate",
}
REPAIRS = {
    Kind.LEFT: (
        "its containers have lost the swarm's networks, and their aliases there",
        "`fab repair` lets it join again, with the networks and addresses that the managers remember",
    ),
    Kind.CUT_OFF: (
        "its engine does not learn of networks, nor of containers on other hosts",
        "`fab repair` lets it leave and join again, with its containers",
    ),
    Kind.TWICE: (
        "that record keeps the addresses of its containers, and a manager's vote",
        "`fab repair` removes it, and gives the containers their networks back",
    ),
}
"""Why it matters, and what to do."""


def locked(live: Live, places: Places) -> Iterator[Fault]:
    """Managers that wait for the swarm's unlock key. Any manager that is not locked knows it."""
    seen = "its manager is locked: it has waited for the swarm's unlock key since its engine started"
    for host in locked_managers(live.facts):
        try:
            steps = tuple(step for step in plan_unlock(live.facts).steps if step.host == host)
            fix = "`fab repair` unlocks it with the key that another manager knows"
        except Refused as e:
            steps, fix = (), e.hint
        yield Fault(error("swarm.locked", seen, matters=LOCKED_MATTERS, fix=fix, host=host), steps)


def managers(live: Live, places: Places) -> Iterator[Fault]:
    swarm = live.facts.swarm
    waiting = locked_managers(live.facts)
    if swarm is None or not swarm.leader:
        seen = "the swarm has no leader" if swarm else "no manager of the swarm answers"
        matters = "no container can join its networks or leave them; what runs goes on"
        if waiting:
            fix = "unlock its managers"
        elif any(engine.swarm or not engine.running for engine in live.facts.engines.values()):
            fix = "start the managers that are down; if most of them are lost for good, `fab "
            fix += "runbook.recover-lost-swarm --from HOST` goes on with one that is left"
        else:
            fix = "`fab deploy-overlay` initializes a swarm: no engine is in one"
        finding = error("swarm.leader", seen, matters=matters, fix=fix).about(live.fleet.managers)
        yield Fault(finding, moment=SECONDS)
        return
    voting = [node for node in swarm.nodes.values() if node.manager]
    explained = {live.facts.node_id(host) for host in waiting}
    explained |= {live.facts.node_id(name) for name, host in live.facts.hosts.items() if last_words(host)}
    explained |= {record.id for stray in strays(live.facts) for record in stray.records}
    for node in voting:
        if node.manager != REACHABLE and node.id not in explained:
            seen = f"manager {node.name} ({node.address}) is {one_line(node.manager, 40)}"
            fix = (
                f"is its host up, and does its TCP {_ports(live)} answer? "
                f"`docker node demote {swarm.called(node)}` if it is gone for good"
            )
            host = next((name for name in live.facts.hosts if live.facts.node_id(name) == node.id), node.name)
            yield Fault(error("swarm.manager", seen, fix=fix).about([host]), moment=SECONDS)
    if len(voting) % 2 == 0:
        seen = f"the swarm has {len(voting)} managers"
        matters = (
            f"they tolerate no more failures than {len(voting) - 1}, and there is one more that can fail"
        )
        fix = "set an odd number with `swarm: managers:`"
        yield Fault(warning("swarm.managers", seen, matters=matters, fix=fix))


def nodes(live: Live, places: Places) -> Iterator[Fault]:
    swarm = live.facts.swarm
    if swarm is None:
        return
    explained = {stray.host: stray for stray in strays(live.facts)}
    ours = {record.id for stray in explained.values() for record in stray.records}
    port = _ports(live)
    for host, host_facts in live.facts.hosts.items():
        if host in explained:
            continue
        if not host_facts.running or host_facts.member.state == LOCKED:
            own = live.facts.node_id(host)
            named = {node.id for node in swarm.nodes.values() if node.name == host_facts.identity.hostname}
            ours |= {own} if own else named
            continue
        node = swarm.nodes.get(host_facts.member.node)
        if node is None:
            yield Fault(error("swarm.node", "the engine is not a node of the swarm", fix=DEPLOY, host=host))
            continue
        ours.add(node.id)
        if node.state != "ready":
            seen = f"its node is {one_line(node.state, 40)}, as the managers see it"
            matters = "its engine does not learn of networks, nor of containers on other hosts"
            fix = f"see `journalctl -u docker` on it: does TCP {port} of a manager answer?"
            fault = error("swarm.node", seen, matters=matters, fix=fix, host=host)
            # One manager is enough for a node.
            fault = fault.about(live.fleet.managers if len(live.fleet.managers) == 1 else ())
            yield Fault(fault, moment=SECONDS)
    for node in swarm.nodes.values():
        if node.id not in ours and node.state != "ready" and not node.manager:
            seen = f"node {node.name} ({node.address}), which is none of these hosts, is {node.state}"
            fix = f"`docker node rm {node.id[:12]}` if it is gone for good"
            yield Fault(note("swarm.others", seen, fix=fix))
    for node in foreign_nodes(live.facts):
        if node.id not in ours and node.ready:
            fix = f"add it to the inventory, or to -H; `fab remove-host {node.address}` takes it out"
            seen, matters = describe_unlisted(node), "nothing checks or proves it"
            yield Fault(warning("nodes.strangers", seen, matters=matters, fix=fix))


def strayed(live: Live, places: Places) -> Iterator[Fault]:
    """Hosts that have lost their node, or have two. Preflight's checks report the other kinds."""
    for stray in strays(live.facts):
        if stray.kind in REPAIRS:
            matters, fix = REPAIRS[stray.kind]
            fault = error(CHECK_OF[stray.kind], stray.seen, matters=matters, fix=fix, host=stray.host)
            yield Fault(fault, moment=SECONDS) if stray.kind is Kind.CUT_OFF else Fault(fault)


def closed(live: Live, places: Places) -> Iterator[Fault]:
    """Drained and paused nodes. They refuse even `docker run`, because its container is a task of the swarm,
    too. That is only a warning where a deployment has left the node out."""
    out = {n for n in drained(live.facts) if not existing_anchors(live.fleet, live.facts.hosts[n].engine)}
    for host, (seen, fix) in nodes_closed(live.facts, live.fleet.names).items():
        make = warning if host in out else error
        yield Fault(make("swarm.availability", seen, matters=CLOSED, fix=fix, host=host))


def certificates(live: Live, places: Places) -> list[Fault]:
    """Nodes' certificates that have expired, or that their engine should have renewed by now."""
    faults, port = [], _ports(live)
    for host, host_facts in live.facts.hosts.items():
        certificate = host_facts.node_certificate
        if certificate is None or not certificate.late:
            continue
        day = f"{certificate.ends:%Y-%m-%d}"
        if certificate.ended:
            seen = f"its certificate as a node of the swarm expired on {day}"
            matters = "its engine can't be in the swarm any more (moby#42660)"
            fix = (
                "`docker swarm leave --force` there, then `fab deploy-overlay` lets it join again; if that "
                "is so on most managers, run `fab destroy-overlay` first"
            )
            faults.append(Fault(error("swarm.certificate", seen, matters=matters, fix=fix, host=host)))
            continue
        seen = f"its certificate as a node of the swarm expires on {day}, and its engine has not renewed it"
        fix = (
            f"does it reach TCP {port} of the managers, and does the swarm have a leader? `fab "
            "rotate-certificates` renews all of them"
            if host_facts.running
            else "start it before that day: `systemctl start docker`"
        )
        matters = "from then on its engine can't be in the swarm (moby#42660)"
        faults.append(Fault(warning("swarm.certificate", seen, matters=matters, fix=fix, host=host)))
    return faults


def gossip(live: Live, places: Places) -> list[Fault]:
    """Each network of a swarm has its own gossip, between the engines that have containers on it."""
    faults, displaced = [], {}
    for network in live.networks.values():
        # Engines gossip at the address that they joined with, which may not be the one that takes VXLAN.
        hosts = {place.host for place in places.on(network.id) if place.vtep}
        joined_at = {host: live.facts.hosts[host].member.address for host in live.hosts if host in hosts}
        for host, at in joined_at.items():
            if (peers := live.hosts[host].peers.get(network.id)) and at not in peers:
                displaced[host] = _displaced(live, host)
        joined_at = {host: at for host, at in joined_at.items() if host not in displaced}
        unseen = {
            host: [other for other, at in joined_at.items() if at not in peers]
            for host in joined_at
            if (peers := live.hosts[host].peers.get(network.id)) is not None
        }
        apart = Counter(end for host, missing in unseen.items() for other in missing for end in (other, host))
        for host, missing in unseen.items():
            if missing:
                seen = f"the engine does not see {', '.join(missing)} in the gossip of {network.name}"
                # The engine that lacks most others is the one that fell out.
                outside = max(host, missing[0], key=apart.__getitem__)
                fix = (
                    "`fab validate-overlay` tests the path between them. If that is open, and this lasts for "
                    f"more than a minute: `systemctl restart docker` on {outside}"
                )
                fault = error("swarm.gossip", seen, matters=MATTERS, fix=fix, host=host).about(missing)
                faults.append(Fault(fault, moment=SECONDS))
    return [*displaced.values(), *faults]


def _displaced(live: Live, host: str) -> Fault:
    """The gossip takes a new member at a known address for the old one after a restart. So a clone displaces
    its original, which stays out when the clone is gone (measured with 28.5)."""
    seen = "the gossip has dropped this engine, as it does when a clone comes with its address"
    finding = error("swarm.gossip", seen, matters=MATTERS, fix="`fab repair` restarts the engine", host=host)
    return Fault(finding, (restart(host, seen, live.facts.hosts[host].engine, same=True),), SECONDS)


def _ports(live: Live) -> str:
    return " or ".join(map(str, sorted({*manager_ports(live.facts).values()})))
