"""Compares the clients' tables with the projects' books, for `check`, `doctor` and `repair`."""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Container, Iterator
from dataclasses import replace
from shlex import quote

from overweave.agent.model.holds import HOLD_SECONDS, HeldPort
from overweave.agent.project.addresses.requests import survey_addresses
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.fleet.fault import Fault
from overweave.fleet.session import Session
from overweave.projects.addresses.decisions import AddressDecisions, AddressScope
from overweave.projects.addresses.fleet import FleetAddresses
from overweave.projects.addresses.mistranslations import Mistranslation
from overweave.projects.addresses.translations import list_strangers
from overweave.projects.steps.addresses import TranslateAddresses
from overweave.projects.survey.remote import RemoteProject

REPAIR_HINT = "`overweave repair`"


def find_address_faults(session: Session, projects: Collection[str] = ()) -> list[Fault]:
    """Return the faults in the addresses of these projects, or of all. Hosts that don't answer are left
    out."""
    remote = RemoteProject(next(iter(projects)) if len(projects) == 1 else "")
    surveys = session.each(session.fleet.names, lambda host: remote.call(session, host, survey_addresses))
    fleet = FleetAddresses(surveys.values, time.time())
    return [
        fault
        for project in fleet.list_projects()
        if project in projects or not projects
        for fault in judge_addresses(AddressDecisions(fleet, project, AddressScope()), session.lock.streams)
    ]


def judge_addresses(decided: AddressDecisions, locked: Container[str] = ()) -> Iterator[Fault]:
    """Yield the faults of one project. No other run is changing the ``locked`` hosts. Pure."""
    project = RemoteProject(decided.project)

    def add_remedy(finding: Finding) -> Fault:
        return Fault(finding, (TranslateAddresses(finding.host, "clients go by them", project),))

    by_client = group_by_key(
        ((found.client.host, found.client.endpoint["name"]), found)
        for found in decided.iter_mistranslations()
    )
    for (host, name), found in by_client.items():
        problems = join_first_items([*map(_describe_mistranslation, found)], 3)
        # Nothing shows that a client has ever called an address. If it does, `check` sees those calls fail.
        is_misled = any(one.present for one in found)
        matters = f"{'its' if is_misled else 'any'} calls of these addresses fail"
        if any(one.is_of_member for one in found):
            matters = "it may take one member of a cluster for two, or for another"
        finding = (error if is_misled else warning)(
            "addresses.translation",
            to_safe_line(f"{name} {problems}, in project {decided.project}", 500),
            matters=matters,
            fix=REPAIR_HINT,
            host=host,
        )
        yield add_remedy(replace(finding, containers=(name,)))
    for host in filter(decided.lacks_holders, decided.fleet.surveys):
        yield add_remedy(
            warning(
                "addresses.unheld",
                to_safe_line(f"a former address of project {decided.project} has no holder"),
                matters="clients could not reach a container that gets it",
                fix=REPAIR_HINT,
                host=host,
            )
        )
    yield from map(add_remedy, _find_left_holds(decided, locked))
    yield from map(Fault, _find_taken_addresses(decided))
    yield from map(Fault, _find_detours(decided))


def _describe_mistranslation(found: Mistranslation) -> str:
    if found.present:
        return f"sends {found.address} to {found.present} by an outdated rule"
    assert found.wanted, "a rule is either present or wanted"
    return f"may remember {found.address}, which {found.wanted['service']} has left"


def _find_left_holds(decided: AddressDecisions, locked: Container[str]) -> Iterator[Finding]:
    """Yield a finding for each host with holds that no run looks after. Without a host's lock, only one that
    outlasts every run's is known to be such."""
    for host, survey in decided.fleet.surveys.items():
        names = {e["container"]: e["name"] for net in survey["networks"].values() for e in net["endpoints"]}
        held = [
            (key, HeldPort(*row))
            for key, own in survey["holds"].items()
            for row in own.get(decided.project, ())
        ]
        lasting = [(key, port) for key, port in held if not 0 < port.seconds <= HOLD_SECONDS]
        if not (left := lasting or (held if host in locked else [])):
            continue
        clients = sorted({names.get(key, key[:12]) for key, _ in left if key})
        callers = [*clients, *["the callers of the host"] * any(not key for key, _ in left)]
        ports = join_first_items([*map(str, sorted({port.port for _, port in left}))], 5)
        seconds = math.ceil(max(port.seconds for _, port in left))
        seen = f"a hold of project {decided.project} has stayed at port {ports}"
        finding = (error if lasting else warning)(
            "addresses.hold",
            to_safe_line(f"{seen}, for {join_first_items(callers, 3)}", 500),
            matters=f"their new connections wait{'' if lasting else f', for {seconds} s more'}",
            fix=REPAIR_HINT,
            host=host,
        )
        yield replace(finding, containers=tuple(clients))


def _find_detours(decided: AddressDecisions) -> Iterator[Finding]:
    """Yield a warning for each host and service whose calls the monitor leads to another replica."""
    book = decided.fleet.books.get(decided.project, {})
    leases = {address: lease for network in book.values() for address, lease in network.items()}
    for host, survey in decided.fleet.surveys.items():
        detours = sorted({pair for table in survey["detours"].values() for pair in table.items()})
        by_service = group_by_key(
            (leases[old]["service"], f"from {old} ({leases[old]['host']}) to {new} ({leases[new]['host']})")
            for old, new in detours
            if old in leases and new in leases and not leases[old]["is_idle"]
        )
        for service, ways in by_service.items():
            seen = f"the monitor leads the clients of {decided.project}/{service} {join_first_items(ways, 3)}"
            yield warning(
                "addresses.detour",
                to_safe_line(seen, 500),
                matters="a replica fails, or has just recovered, and another does its work",
                fix="none once it serves again; `journalctl -u overweave-monitor` there has the reason",
                host=host,
            )


def _find_taken_addresses(decided: AddressDecisions) -> Iterator[Finding]:
    """Yield an error for each pin that a stranger has got, while clients may remember it."""
    for network, leases in decided.leases.items():
        for address, lease in leases.leases.items():
            for host, stranger in list_strangers(leases, address):
                clients = decided.fleet.iter_clients(network, lease["changed"])
                if stranger["is_client"] and any(c.endpoint["name"] != stranger["name"] for c in clients):
                    words = f"{quote(network)} {quote(stranger['name'])}"
                    finding = error(
                        "addresses.taken",
                        to_safe_line(
                            f"{stranger['name']} has {address}, an address of service {lease['service']} of "
                            f"project {decided.project}"
                        ),
                        matters="a client that remembers it reaches the wrong container",
                        fix=to_safe_line(
                            f"`docker network disconnect {words}` there, then {REPAIR_HINT}, and "
                            "connect it again",
                            500,
                        ),
                        host=host,
                    )
                    yield replace(finding, containers=(stranger["name"],))
