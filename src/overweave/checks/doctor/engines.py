"""Do the engines run, and what do their journals say?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.checks.preflight.hidden_containers import check_hidden_containers
from overweave.core.findings import Severity, error, note, warning
from overweave.fleet.fault import Fault
from overweave.fleet.interface.lookup import backend_of, list_needs
from overweave.fleet.places import Places
from overweave.network.engines import dead_engine, needs, restarts
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.installed.boot_unit import RESTART_UNIT, UNIT
from overweave.remote.facts.live import Live
from overweave.remote.journal import CRASHED, find_logged_causes
from overweave.remote.steps import Step

from .silent import mark_as_control_effect

DEPLOY_HINT = "`overweave deploy-overlay` fixes this"


def check_engines_running(live: Live, places: Places) -> Iterator[Fault]:
    """Report engines that are missing, down, unable to start containers, or not part of the overlay."""
    lacking = {finding.host: Fault(finding) for finding in needs.check_engine_needs(live.facts)}
    yield from lacking.values()
    for host, host_facts in live.facts.hosts.items():
        engine = host_facts.engine
        if host in lacking and not host_facts.running:
            continue
        if not isinstance(engine, Engine):
            yield Fault(error("engines.running", engine.why, fix=DEPLOY_HINT, host=host))
        elif engine.last_words:
            explained = [
                c.text for c in find_logged_causes(engine.last_words)[:1] if not c.text.startswith(CRASHED)
            ]
            message = f"the engine is down: {'; '.join([*explained, engine.reason])}"
            fix = dead_engine.suggest_engine_remedy(live.facts, host)
            yield Fault(error("engines.running", message, fix=fix, host=host))
        elif not engine.running:
            known_causes = (
                () if engine.hangs or host not in live.hosts else find_logged_causes(live.hosts[host].journal)
            )
            message = f"the engine is down: {known_causes[0].text if known_causes else engine.reason}"
            fix = dead_engine.suggest_upgrade_remedy(live.facts, host_facts) or (
                known_causes[0].remedy if known_causes else DEPLOY_HINT
            )
            finding = error("engines.running", message, fix=fix, host=host)
            yield Fault(
                mark_as_control_effect(finding, live.fleet.control_plane) if engine.hangs else finding
            )
        elif host not in live.participating and live.facts.swarm is None and not engine.swarm:
            message = f"the running engine {backend_of(live.fleet).traits.not_joined}"
            yield Fault(error("engines.store", message, fix=DEPLOY_HINT, host=host))


def check_storage_drivers(live: Live, places: Places) -> Iterator[Fault]:
    """Report engines that hide their containers. A second pass would judge the same facts."""
    return (Fault(finding, moment=0) for finding in check_hidden_containers(live.facts, Severity.ERROR))


def is_control_plane_unavailable(live: Live) -> bool:
    """Return whether the store or the swarm's managers gave no records. A routed fleet has neither."""
    return live.records is None and backend_of(live.fleet).traits.scope != "local"


def plan_engine_restart(live: Live, host: str, why: str, engine: Engine) -> tuple[str, tuple[Step, ...]]:
    """Return the fix text and the step for an engine restart. There is no step while the control plane is
    unavailable: the engine would try once to attach its containers to the overlay, fail, and never try again
    (measured)."""
    if is_control_plane_unavailable(live):
        first, needs = ("the swarm's managers", "a leader") if engine.swarm else ("the store", "it")
        return f"fix {first} first: without {needs} `overweave repair` restarts no engine", ()
    step = restarts.make_restart_step(host, why, engine, same=True)
    return restarts.RESTART_BY_REPAIR, (step,)


def check_stuck_threads(live: Live, places: Places) -> Iterator[Fault]:
    """Report Docker daemons with threads that are stuck in a deleted network namespace. Every connection from
    such a thread fails; the module `anchor` has the background."""
    for host, engine in live.facts.engines.items():
        unit = live.facts.hosts[host].unit
        if isinstance(unit, DockerUnit) and unit.stray_threads:
            message = (
                f"threads of the engine are stuck in a network namespace that is gone: {unit.stray_threads}"
            )
            matters = "it reaches the store and the gossip only now and then (moby#39036)"
            fix, steps = plan_engine_restart(live, host, message, engine)
            yield Fault(error("engines.threads", message, matters=matters, fix=fix, host=host), steps)


def check_boot_units(live: Live, places: Places) -> Iterator[Fault]:
    """Report hosts on which overweave-boot.service, which restarts containers after a reboot, has failed or
    is disabled. Without it, an engine may come back isolated, or without its containers. Also report a
    stopped overweave-restart.service."""
    for host, host_facts in live.facts.hosts.items():
        if host_facts.running and host_facts.boot.is_restart_stopped:
            message, fix = f"{RESTART_UNIT} does not run", f"`systemctl start {RESTART_UNIT}`"
            matters = "a container stays down after one failed restart"
            yield Fault(warning("boot.unit", message, matters=matters, fix=fix, host=host))
        if host not in live.participating or host not in list_needs(live.facts).needs_boot_unit:
            continue
        if host_facts.boot.failed:
            message, fix = f"{UNIT} gave up", f"`journalctl -u {UNIT}` says what did not come back"
        elif not host_facts.boot.enabled:
            message, fix = f"{UNIT} is not enabled", DEPLOY_HINT
        else:
            continue
        matters = "containers that Docker gives up at boot stay down"
        yield Fault(warning("boot.unit", message, matters=matters, fix=fix, host=host))


def check_engine_journals(live: Live, places: Places) -> Iterator[Fault]:
    """Explain the known error lines in the engines' journals. They are only notes, since the problem may be
    over."""
    for host, live_host in live.hosts.items():
        for cause in find_logged_causes(live_host.journal) if live.facts.hosts[host].running else ():
            if not cause.passing:
                message = f"the engine has logged since its start: {cause.text}"
                yield Fault(note("journal", message, fix=cause.remedy, host=host))
