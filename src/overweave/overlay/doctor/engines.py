"""Do the engines run, and what do their journals say?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import error, note, warning
from overweave.overlay import dead_engine, restarts
from overweave.overlay.interface.lookup import backend_of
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


def running(live: Live, places: Places) -> Iterator[Fault]:
    for host, host_facts in live.facts.hosts.items():
        engine = host_facts.engine
        if not isinstance(engine, Engine):
            yield Fault(error("engines.running", engine.why, fix=DEPLOY, host=host))
        elif engine.last_words:
            explained = [c.text for c in causes(engine.last_words)[:1] if not c.text.startswith(CRASHED)]
            seen = f"the engine is down: {'; '.join([*explained, engine.reason])}"
            fix = dead_engine.remedy(live.facts, host)
            yield Fault(error("engines.running", seen, fix=fix, host=host))
        elif not engine.running:
            known = () if engine.hangs or host not in live.hosts else causes(live.hosts[host].journal)
            seen = f"the engine is down: {known[0].text if known else engine.reason}"
            fix = dead_engine.after_an_upgrade(live.facts, host_facts) or (
                known[0].remedy if known else DEPLOY
            )
            finding = error("engines.running", seen, fix=fix, host=host)
            yield Fault(hanging(finding, live.fleet.control_plane) if engine.hangs else finding)
        elif host not in live.participating and live.facts.swarm is None and not engine.swarm:
            seen = f"the running engine {backend_of(live.fleet).checks.not_joined}"
            yield Fault(error("engines.store", seen, fix=DEPLOY, host=host))


def restart_step(live: Live, host: str, why: str, engine: Engine) -> tuple[str, tuple[Step, ...]]:
    """The words for a restart, and its step. There is no step while the store is away: the engine would try
    once to put its containers on the overlay, fail, and never try again (measured)."""
    if live.records is None:
        first, needs = ("the swarm's managers", "a leader") if engine.swarm else ("the store", "it")
        return f"fix {first} first: without {needs} `fab repair` restarts no engine", ()
    step = restarts.restart(host, why, engine, same=True)
    return "`fab repair` restarts the engine, after asking", (step,)


def threads(live: Live, places: Places) -> Iterator[Fault]:
    """See `anchor`: every connection that the engine makes from such a thread fails."""
    for host, engine in live.facts.engines.items():
        unit = live.facts.hosts[host].unit
        if isinstance(unit, Unit) and unit.stray_threads:
            seen = (
                f"threads of the engine are stuck in a network namespace that is gone: {unit.stray_threads}"
            )
            matters = "it reaches the store and the gossip only now and then (moby#39036)"
            fix, steps = restart_step(live, host, seen, engine)
            yield Fault(error("engines.threads", seen, matters=matters, fix=fix, host=host), steps)


def booting(live: Live, places: Places) -> Iterator[Fault]:
    """Without the unit that finishes a boot, an engine may come back alone, or without its containers."""
    for host, host_facts in live.facts.hosts.items():
        if host not in live.participating or not backend_of(live.fleet).checks.needs_boot_unit(host_facts):
            continue
        if host_facts.boot.failed:
            seen, fix = f"{UNIT} gave up", f"`journalctl -u {UNIT}` says what did not come back"
        elif not host_facts.boot.enabled:
            seen, fix = f"{UNIT} is not enabled", DEPLOY
        else:
            continue
        matters = "containers that Docker gives up at boot stay down"
        yield Fault(warning("boot.unit", seen, matters=matters, fix=fix, host=host))


def journals(live: Live, places: Places) -> Iterator[Fault]:
    """What known lines of the engines' journals mean. These are notes, since the problem may be over."""
    for host, live_host in live.hosts.items():
        for cause in causes(live_host.journal) if live.facts.hosts[host].running else ():
            if not cause.passing:
                seen = f"the engine has logged since its start: {cause.text}"
                yield Fault(note("journal", seen, fix=cause.remedy, host=host))
