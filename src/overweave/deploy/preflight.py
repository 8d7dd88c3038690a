"""Tests the hosts and the paths between them before a deployment, and chooses the underlay."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from overweave.checks.gather import gather_after_election
from overweave.checks.gather_details import gather_details
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.preflight.firewall import apply_open_firewall_option
from overweave.checks.preflight.underlay_choices import (
    explain_underlay_choices,
    find_failed_private_addresses,
)
from overweave.core.findings import Finding, Preflight, Severity
from overweave.core.parallel import start_in_background
from overweave.fleet.layers import fold_effects, rank_finding
from overweave.fleet.session import Session
from overweave.network.engines import image_sources
from overweave.network.engines.images import refuse_missing_archives
from overweave.network.tunnel.connections import get_configured_relays
from overweave.network.tunnel.default import (
    add_decline_hint,
    add_default_tunnel,
    add_ipsec,
    format_addresses,
    needs_default_ipsec,
    needs_default_tunnel,
)
from overweave.network.underlay.public_paths import find_public_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names


def run_preflight(
    session: Session, *, replace_network: bool = False, gathered: FleetFacts | None = None
) -> tuple[Preflight, FleetFacts]:
    """Find what would break a deployment. Leaves nothing on the hosts.

    It also decides what keeps the hosts' traffic off a public network, for the rest of the session: a private
    subnet that passes its tests, or else the tunnel, or over IPv6 IPsec.
    """
    started = session.clock.monotonic()
    facts = gathered or gather_after_election(session)
    added_ipsec = False
    while True:
        if needs_default_ipsec(facts):
            session.progress(
                "", "chose Docker's IPsec, because of public IPv6 addresses; it needs IP protocol 50"
            )
            session.continue_with(add_ipsec(facts.fleet))
            facts, added_ipsec = facts.with_fleet(session.fleet), True
        if needs_default_tunnel(facts):
            public = format_addresses(find_public_addresses(facts))
            session.progress("", f"chose the encrypted tunnel, because of public addresses: {public}")
            session.continue_with(add_default_tunnel(facts))
            facts = facts.with_fleet(session.fleet)
        problems, tested = _test_hosts(session, facts, replace_network=replace_network)
        failed, why = find_failed_private_addresses(tested, problems)
        if not failed:
            break
        session.progress("", f"the private addresses {abbreviate_names(sorted(failed))} fail the test: {why}")
        session.continue_with(replace(facts.fleet, failed_addresses=facts.fleet.failed_addresses | failed))
        facts = facts.with_fleet(session.fleet)
    for line in explain_underlay_choices(tested):
        session.progress("", line)
    findings = tuple(add_decline_hint(problems, tested.fleet, added_ipsec=added_ipsec))
    return Preflight(session.fleet.names, findings, session.clock.monotonic() - started), tested


def _test_hosts(
    session: Session, facts: FleetFacts, *, replace_network: bool
) -> tuple[list[Finding], FleetFacts]:
    """Test the hosts and the paths between them. Return the findings, and the facts with all measurements."""
    await_image_findings = start_in_background(partial(image_sources.check_deployment_images, session, facts))
    facts = gather_details(session, facts)
    problems = sorted(
        [*await_image_findings(), *run_preflight_checks(facts, replace_network=replace_network)],
        key=rank_finding,
    )
    for refused in refuse_missing_archives(session.fleet):
        problems.insert(0, Finding("images.archive", Severity.ERROR, refused.message, fix=refused.hint))
    if session.hanging:
        # Imported late: only such a run needs doctor's modules.
        from overweave.checks.doctor.lower_layers import find_hanging_host_outages

        problems += find_hanging_host_outages(session, facts, already_found=problems)
    return apply_open_firewall_option(fold_effects(problems, get_configured_relays(facts)), facts), facts
