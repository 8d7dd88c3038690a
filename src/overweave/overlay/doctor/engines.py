"""Do the engines run, and what do their journals say?"""

from __future__ import annotations

from overweave.core.findings import error, note, warning
from overweave.overlay import dead_engine, restarts
from overweave.overlay.backend import backend_of
from overweave.remote.facts.boot_unit import UNIT
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.live import Live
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
            fix = dead_engine.after_an_upgrade(live.facts, host_facts) or (
                known[0].remedy if known else DEPLOY
            )
            finding = error("engines.running", seen, fix=fix, host=host)
            faults.append(Fault(hanging(finding, live.fleet.control_plane) if engine.hangs else finding))
        elif host not in live.carrying and live.facts.swarm is None and not engine.swarm:
            seen = f"the running engine {backend_of(live.fleet).checks.not_joined}"
            faults.append(Fault(error("engines.store", seen, fix=DEPLOY, host=host)))
    return faults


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


def booting(live: Live, places: Places) -> list[Fault]:
    """Without the unit that finishes a boot, an engine may come back alone, or without its containers."""
    faults = []
    for host, host_facts in live.facts.hosts.items():
        if host not in live.carrying or not backend_of(live.fleet).checks.needs_boot_unit(host_facts):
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
