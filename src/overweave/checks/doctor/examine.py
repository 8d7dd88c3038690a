"""`overweave doctor`: examine a network in use, and report what is wrong."""

from __future__ import annotations

from dataclasses import replace

from overweave.checks.gather import gather_facts
from overweave.checks.gather_details import gather_machines
from overweave.checks.preflight.migration import check_no_migration_running
from overweave.core.errors import raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.protocols import Activity, Wait
from overweave.fleet.fault import Checkup, Fault, fold_fault_effects
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.layers import is_lost_peer_error, rank_finding
from overweave.fleet.session import Session
from overweave.network.engines.dead_engine import get_fatal_log_line
from overweave.network.tunnel.connections import get_configured_relays
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts import live
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live

from .checks import run_doctor_checks
from .fleet_socket import examine_fleet_sockets
from .lower_layers import find_hanging_host_outages, probe_for_dead_paths
from .names import gather_aliases
from .persistence import keep_persistent_faults, needs_recheck


def examine(session: Session, facts: FleetFacts | None = None) -> tuple[Checkup, Live]:
    """Run the checks of `overweave doctor`, and return the faults with the gathered state of the hosts.
    Changes nothing.

    A possibly transient fault is reported only if it persists for its whole grace period (`Fault.moment`).
    Pass freshly gathered ``facts`` to avoid gathering them again.
    """
    started = session.clock.monotonic()
    passes = _Passes(session, gather_live_state(session, facts))
    first_pass = passes.find_faults()
    relays = get_configured_relays(passes.live.facts)
    if any(fault.moment and needs_recheck(fault) for fault in fold_fault_effects(first_pass, relays)):
        session.progress("", Wait("found a problem: checking again whether it lasts"))
    found = keep_persistent_faults(first_pass, passes.recheck, session.clock, relays)
    live = passes.live
    hanging_findings = find_hanging_host_outages(
        session, live.facts, already_found=(fault.finding for fault in found)
    )
    found = fold_fault_effects((*found, *map(Fault, hanging_findings)), relays)
    if any(is_lost_peer_error(fault.finding) for fault in found):
        found = fold_fault_effects((*found, *map(Fault, probe_for_dead_paths(session, live.facts))), relays)
    return Checkup(session.fleet.names, found, session.clock.monotonic() - started), live


class _Passes:
    """Runs doctor's checks again and again. ``live`` is the state of the hosts in the latest pass."""

    def __init__(self, session: Session, live: Live) -> None:
        self._session = session
        # Kernels, firewalls, disks and aliases don't change from one pass to the next.
        self._machines = gather_machines(session, live.facts)
        self._aliases = gather_aliases(session, live)
        self.live = self._add_constant_facts(live)

    def _add_constant_facts(self, live: Live) -> Live:
        return replace(live, facts=replace(live.facts, machines=self._machines), aliases=self._aliases)

    def find_faults(self) -> list[Fault]:
        """Return the faults in the present ``live``, the most severe first."""
        faults = (*run_doctor_checks(self.live), *examine_fleet_sockets(self._session, self.live.facts))
        return sorted(faults, key=lambda fault: rank_finding(fault.finding))

    def recheck(self) -> list[Fault]:
        """Gather the state anew, and return its faults."""
        self.live = self._add_constant_facts(gather_live_state(self._session, quiet=True))
        return self.find_faults()


def gather_live_state(session: Session, facts: FleetFacts | None = None, *, quiet: bool = False) -> Live:
    """Gather all facts about hosts, store, gossip and overlays. Hosts are asked in parallel."""
    facts = facts or gather_facts(session)
    backend = backend_of(session.fleet)
    if not quiet:
        session.progress(
            "", Activity(f"inspecting the containers, the FDB and the {backend.traits.noun}'s records")
        )
    hosts = session.each(
        session.fleet.names,
        lambda name: live.gather_overlay(
            session.hosts[name], engine_died=bool(get_fatal_log_line(facts.hosts[name]))
        ),
    ).all()
    advertise, _ = choose_advertise_addresses(facts)
    chosen = {name: own_address.address for name, own_address in advertise.items()}
    return backend.checks.with_records(session, Live(facts, hosts, None, chosen))


def gather_live(session: Session) -> Live:
    """Gather the current containers, endpoints and kernel network state of all hosts. Raises `Refused` while
    a migration is under way."""
    live = gather_live_state(session)
    raise_refusals(findings_to_refusals(check_no_migration_running(live.facts)))
    return live
