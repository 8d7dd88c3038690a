"""Do the engines run, does the store know them, and what do their journals say?"""

from __future__ import annotations

from urllib.parse import urlsplit

from overweave.backends.cluster_store import agent as store_agent
from overweave.backends.cluster_store.preflight.engine import after_an_upgrade
from overweave.core.findings import error, note, warning
from overweave.overlay import dead_engine, restarts
from overweave.remote.facts.boot_unit import UNIT
from overweave.remote.facts.docker_unit import STORE_FLAG, Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.live import Live
from overweave.remote.facts.namespaces import belongs
from overweave.remote.journal import CRASHED, causes
from overweave.remote.steps import Step

from .fault import Fault
from .places import Places
from .silent import hanging

DEPLOY = "`fab deploy-overlay` fixes this"


def running(live: Live, places: Places) -> list[Fault]:
    faults = []
    for host, host_facts in live.facts.hosts.items():
        engine = host_facts.engine
        if not isinstance(engine, Engine):
            faults.append(Fault(error("engines.running", engine.why, fix=DEPLOY, host=host)))
        elif engine.last_words:
            explained = [c.text for c in causes(engine.last_words)[:1] if not c.text.startswith(CRASHED)]
            seen = f"the engine is down: {'; '.join([*explained, engine.reason])}"
            fix = dead_engine.remedy(live.facts, host)
            faults.append(Fault(error("engines.running", seen, fix=fix, host=host)))
        elif not engine.running:
            known = () if engine.hangs or host not in live.hosts else causes(live.hosts[host].journal)
            seen = f"the engine is down: {known[0].text if known else engine.reason}"
            fix = after_an_upgrade(live.facts, host_facts) or (known[0].remedy if known else DEPLOY)
            finding = error("engines.running", seen, fix=fix, host=host)
            faults.append(Fault(hanging(finding, live.fleet.control_plane) if engine.hangs else finding))
        elif host not in live.carrying and live.facts.swarm is None and not engine.swarm:
            seen = "the running engine " + (
                "is in no swarm" if live.fleet.in_swarm else "has no cluster store"
            )
            faults.append(Fault(error("engines.store", seen, fix=DEPLOY, host=host)))
    return faults


def forgotten(live: Live, places: Places) -> list[Fault]:
    """Overlays that containers use and the store has no record of: its data were lost."""
    if live.records is None:
        return []
    users: dict[tuple[str, str], list[str]] = {}
    for host, live_host in live.hosts.items():
        engine = live.facts.hosts[host].engine
        if isinstance(engine, Engine) and engine.swarm:
            continue
        overlays = {name for name, space in live_host.docker.items() if space.vxlans()}
        for attached in live_host.attachments or ():
            id_ = attached.network
            if not attached.running or id_ in live.records.networks:
                continue
            if any(belongs(name, id_) for name in overlays):
                users.setdefault((attached.network_name, id_), []).append(f"{attached.container} on {host}")
    faults = []
    for (name, id_), containers in users.items():
        who = ", ".join(containers[:3]) + (f" and {len(containers) - 3} more" if len(containers) > 3 else "")
        seen = f"the store has no record of network {name} (id {id_[:12]}), which {who} {_uses(containers)}"
        matters = (
            "nobody else can join it, and its VNI is given to the next network: the store's data were lost"
        )
        fix = "`fab store-rebuild` writes what the hosts know, or `fab store-restore FILE` puts a backup back"
        faults.append(Fault(error("store.forgotten", seen, matters=matters, fix=fix)))
    return faults


def _uses(containers: list[str]) -> str:
    return "uses" if len(containers) == 1 else "use"


def restart_step(live: Live, host: str, why: str, engine: Engine) -> tuple[str, tuple[Step, ...]]:
    """The words for a restart, and its step. There is no step while the store is away: the engine would try
    once to put its containers on the overlay, fail, and never try again (measured)."""
    if live.records is None:
        first = "the swarm's managers" if engine.swarm else "the store"
        return (
            f"fix {first} first: without {'a leader' if engine.swarm else 'it'} `fab repair` restarts no "
            "engine",
            (),
        )
    step = restarts.restart(host, why, engine, same=True)
    return "`fab repair` restarts the engine, if you let it", (step,)


def threads(live: Live, places: Places) -> list[Fault]:
    """See `anchor`: every connection that the engine makes from such a thread fails."""
    faults = []
    for host, host_facts in live.facts.hosts.items():
        if (
            isinstance(host_facts.unit, Unit)
            and isinstance(host_facts.engine, Engine)
            and host_facts.unit.stray_threads
        ):
            count = host_facts.unit.stray_threads
            seen = f"threads of the engine are stuck in a network namespace that is gone: {count}"
            matters = "it reaches the store and the gossip only now and then (moby#39036)"
            fix, steps = restart_step(live, host, seen, host_facts.engine)
            faults.append(Fault(error("engines.threads", seen, matters=matters, fix=fix, host=host), steps))
    return faults


def store(live: Live, places: Places) -> list[Fault]:
    store_facts = live.facts.store
    if store_facts is not None and store_facts.leader:
        return []
    seen, fix = "the store has no leader" if store_facts else "no store runs on any of these hosts", DEPLOY
    if live.fleet.store.external:
        seen = f"the Consul at {live.fleet.store.place} does not answer, or has no leader"
        fix = "ask whoever runs it: Overweave does not change it"
    away = _other_store(live)
    if store_facts is None and away:
        fix = f"their engines use {away}: name its host, too. If that host is gone, run `fab deploy-overlay`"
    matters = "no container can join the overlay or leave it, and endpoints were not checked"
    return [Fault(error("store.leader", seen, matters=matters, fix=fix).about(live.fleet.servers))]


def parts(live: Live, places: Places) -> list[Fault]:
    """Servers and agents of the store that don't run. If no part of a store is seen at all, `store` reports
    it."""
    if live.fleet.store.in_etcd:
        what, matters = "server of etcd", "the store survives one failure less"
    else:
        what, matters = "part of Consul", "the store soon forgets its engine, and no container there can join"
    return [
        Fault(error("store.servers", f"its {what} does not run", matters=matters, fix=DEPLOY, host=host))
        for host in _lacking_store_part(live)
    ]


def _lacking_store_part(live: Live) -> list[str]:
    """The hosts that should run a server or an agent of the store, and don't."""
    fleet = live.fleet
    if not fleet.store.in_etcd and live.facts.store is None:
        return []
    return [
        host
        for host in fleet.agents
        if store_agent.can_tell(fleet, live.facts.hosts[host])
        and not store_agent.our_part_runs(live.facts.hosts[host])
    ]


def _other_store(live: Live) -> str:
    """The store that the running engines use, if its address belongs to none of these hosts."""
    own = {str(a.ip) for host in live.facts.hosts.values() for i in host.interfaces.all for a in i.addresses}
    for host in live.facts.hosts.values():
        for argument in host.unit.arguments if isinstance(host.unit, Unit) else ():
            if argument.startswith(STORE_FLAG):
                address = urlsplit(argument.removeprefix(STORE_FLAG)).hostname or ""
                return argument.removeprefix(STORE_FLAG) if address and address not in own else ""
    return ""


def registered(live: Live, places: Places) -> list[Fault]:
    """Engines of the fleet that the store does not know, and strangers that it knows. An engine whose host
    lacks the store's agent can't be known: `parts` reports that."""
    if live.records is None:
        return []
    faults = []
    alone = () if live.fleet.store.in_etcd else _lacking_store_part(live)
    known = {node.rpartition(":")[0] for node in live.records.nodes}
    for host, host_facts in live.facts.hosts.items():
        vtep = live.vteps.get(host, "")
        if host in alone:
            continue
        if host in live.carrying and isinstance(host_facts.engine, Engine) and vtep and vtep not in known:
            seen = f"{vtep} is not registered in the store"
            matters = "engines that start don't find it; a reload of the engine stops its registration"
            fix, steps = restart_step(live, host, seen, host_facts.engine)
            faults.append(Fault(error("nodes.missing", seen, matters=matters, fix=fix, host=host), steps))
    for stranger in sorted(known - {*live.vteps.values(), *live.chosen.values()}):
        seen = f"an engine at {stranger} is registered in the store and not in the inventory"
        fix = "add it to the inventory. If it was removed while it was off, and is back, run "
        fix += f"`fab remove-host {stranger}`"
        faults.append(Fault(warning("nodes.strangers", seen, fix=fix)))
    return faults


def advertised(live: Live, places: Places) -> list[Fault]:
    """Containers are reached at the address that their engine advertises now, not at the one that a
    deployment would choose."""
    faults = []
    for host, vtep in live.vteps.items():
        wanted = live.chosen.get(host, "")
        if wanted and wanted != vtep:
            seen = f"the engine advertises {vtep}, and a deployment would choose {wanted} now"
            fix = "is this the right inventory? Its `advertise:` decides. If it is, run `fab deploy-overlay`"
            faults.append(Fault(warning("engines.advertise", seen, fix=fix, host=host)))
    return faults


def booting(live: Live, places: Places) -> list[Fault]:
    """Without the unit that finishes a boot, an engine may come back alone, or without its containers."""
    faults = []
    for host, host_facts in live.facts.hosts.items():
        ours = (
            host_facts.before
            if live.fleet.in_swarm
            else isinstance(host_facts.unit, Unit) and host_facts.unit.drop_in
        )
        if host not in live.carrying or not ours:
            continue
        if host_facts.boot.failed:
            seen, fix = f"{UNIT} gave up", f"`journalctl -u {UNIT}` says what did not come back"
        elif not host_facts.boot.enabled:
            seen, fix = f"{UNIT} is not enabled", DEPLOY
        else:
            continue
        matters = "containers that Docker gives up at boot stay down"
        faults.append(Fault(warning("boot.unit", seen, matters=matters, fix=fix, host=host)))
    return faults


def journals(live: Live, places: Places) -> list[Fault]:
    """What known lines of the journals mean. These are notes, since the problem may be over."""
    return [
        Fault(
            note("journal", f"the engine has said since its start: {cause.text}", fix=cause.remedy, host=host)
        )
        for host, live_host in live.hosts.items()
        if isinstance(engine := live.facts.hosts[host].engine, Engine) and engine.running
        for cause in causes(live_host.journal)
        if not cause.passing
    ]
