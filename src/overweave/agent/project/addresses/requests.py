"""Tells the tool which addresses this host's containers have and translate, and writes what it has decided.

These requests take no lock: the tool sends them while another one waits for its answer on the same host.
"""

from __future__ import annotations

import contextlib
import os
import time
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.conntrack import ConntrackEntry, delete_stale_connections
from overweave.agent.linux.holds import has_overflowed, hold_calls, hold_published, read_holds
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.repeats import quicken_repeats
from overweave.agent.linux.translations import (
    read_detours,
    read_targets,
    read_translations,
    read_used_detours,
    write_detours,
    write_translations,
)
from overweave.agent.model.addresses import (
    HOLD_LABEL,
    OWN_NETWORK_STACKS,
    AddressSurvey,
    Book,
    Endpoint,
    HostNetwork,
    Target,
    Translation,
    can_pin,
    compose_tables,
    list_member_addresses,
    locate_book,
    read_network,
)
from overweave.agent.model.detours import DETOUR_SECONDS, follow_translations
from overweave.agent.model.holds import MAX_WAITING_CALLS, HeldPort, HostHolds
from overweave.agent.model.pins import ANCHOR_LABEL, get_asked_address, list_endpoints
from overweave.agent.model.record_format import locate_record
from overweave.agent.project.base.frames import NOTE, send_frame
from overweave.agent.project.base.host_project import HostProject, write_durably
from overweave.agent.project.base.reserve import DiskFull
from overweave.agent.project.base.state import (
    STOPPED,
    get_label,
    get_name,
    is_of_service,
    parse_time,
    read_record,
    read_records,
    read_saved_endpoints,
)
from overweave.agent.runtime.detour_clients import ClientJudge, Tenant, describe_tenant, group_by_namespace
from overweave.agent.runtime.engine import EngineError
from overweave.agent.runtime.proxies import digest_routes, has_fleet_socket, is_traefik
from overweave.agent.runtime.serving import Withdrawals

from .books import read_books, remove_book
from .holders import remove_holders
from .waiting_calls import end_quick_repeats

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from overweave.agent.model.placement import Placement


def list_fleet_networks(project: HostProject) -> dict[str, Any]:
    """Return the engine's entries for the networks that span hosts, by name."""
    return {network["Name"]: network for network in project.engine.get("/networks") if can_pin(network)}


class _Containers:
    """This host's containers. Each is inspected at most once."""

    def __init__(self, project: HostProject) -> None:
        self._engine, self._withdrawals = project.engine, Withdrawals()
        self._details: dict[str, Any] = {}
        self.entries = project.engine.get("/containers/json?all=1")
        self._withdrawals.refresh()
        self._namespaces = group_by_namespace([e for e in self.entries if e["State"] not in STOPPED])
        self._judge = ClientJudge(lru_cache(maxsize=None)(_read_placement))

    def _list_tenants(self, container_id: str) -> list[Tenant]:
        inspected = ((entry, self.inspect(entry["Id"])) for entry in self._namespaces.get(container_id, ()))
        return [describe_tenant(entry, details["State"]["Pid"]) for entry, details in inspected if details]

    def inspect(self, container_id: str) -> Any:
        """Return a container's details; None if it is gone, or being removed."""
        if container_id not in self._details:
            self._details[container_id] = None
            with contextlib.suppress(EngineError):
                self._details[container_id] = self._engine.get(f"/containers/{container_id}/json")
        return self._details[container_id]

    @contextlib.contextmanager
    def enter(self, container_id: str) -> Iterator[None]:
        """Run the block in a container's network namespace. Raises `FileNotFoundError` if it has ended."""
        details = self.inspect(container_id)
        with enter_namespace(f"/proc/{details['State']['Pid'] if details else 0}/ns/net"):
            yield

    def describe_network(self, network: Any, books: Mapping[str, Book]) -> HostNetwork:
        """Return a network with its containers. One that is just being pinned is on no network for a moment,
        so the stopped ones of all services that have addresses there count, too."""
        described, name = read_network(network), network["Name"]
        leased = {
            (project, lease["service"])
            for project, book in books.items()
            for lease in book.get(name, {}).values()
            if not lease["is_idle"]
        }
        described["endpoints"] = [
            self._describe_endpoint(entry, name, is_overlay=described["is_overlay"])
            for entry in self.entries
            if name in list_endpoints(entry)
            or (
                entry["State"] in STOPPED
                and (get_label(entry, "project"), get_label(entry, "service")) in leased
            )
        ]
        return described

    def _describe_endpoint(self, entry: Any, network: str, *, is_overlay: bool) -> Endpoint:
        endpoint, labels = list_endpoints(entry).get(network, {}), entry.get("Labels") or {}
        asked, is_service = endpoint.get("IPAMConfig") or {}, is_of_service(entry)
        # After a power loss, a stopped container still shows what it had.
        assigned = endpoint if entry["State"] in ("running", "paused") else {}
        is_own = ANCHOR_LABEL in labels or HOLD_LABEL in labels
        details = self.inspect(entry["Id"]) if assigned and not is_own else None
        tenants = self._list_tenants(entry["Id"]) if details else []
        is_asked = bool(asked.get("IPv4Address"))
        if is_asked and is_overlay and details:
            saved = read_saved_endpoints(details)
            is_asked = network not in saved or bool(get_asked_address(saved[network]))
        return Endpoint(
            container=entry["Id"],
            name=get_name(entry),
            project=get_label(entry, "project") if is_service else "",
            service=get_label(entry, "service") if is_service else "",
            address=assigned.get("IPAddress") or asked.get("IPv4Address") or "",
            address6=assigned.get("GlobalIPv6Address") or asked.get("IPv6Address") or "",
            is_asked=is_asked,
            state=entry["State"],
            is_ready=entry["State"] == "running"
            and not entry["Status"].endswith(("(unhealthy)", "starting)")),
            is_hidden=self._withdrawals.includes(entry["Id"], 0),
            is_client=bool(details),
            age=time.time() - parse_time(details["State"]["StartedAt"]) if details else 0,
            holds_for=labels.get(HOLD_LABEL, ""),
            # The list has an ID in place of a name that has gone to another image.
            image=details["Config"]["Image"] if details else entry["Image"],
            image_id=entry["ImageID"],
            routes=digest_routes(entry),
            reads_routes=is_traefik(entry) or has_fleet_socket(entry),
            proxy=self._judge.find_proxy(tenants),
            takes_detours=self._judge.takes_detours(tenants),
        )


def _read_placement(project: str) -> Placement | None:
    with contextlib.suppress(ValueError):
        if record := read_record(project):
            return record["placement"]
    return None


def survey_addresses(project: HostProject, networks: Collection[str] = ()) -> AddressSurvey:
    """Return the addresses on these networks, and on the others that the project has. The project ""
    stands for all that `up` has started."""
    books, records = read_books(), {project.name: project.record} if project.name else read_records()[0]
    known, containers = list_fleet_networks(project), _Containers(project)
    names = {*networks, *(name for key in records for name in books.get(key, ()))}
    for entry in (entry for entry in containers.entries if get_label(entry, "project") in records):
        names.update(list_endpoints(entry))
    described = {
        name: containers.describe_network(known[name], books) for name in sorted(names & known.keys())
    }
    survey = AddressSurvey(
        networks=described, books=books, records=records, tables={}, detours={}, unprotected={}, holds={}
    )
    with contextlib.suppress(OSError):
        survey["holds"][""] = read_holds()
    for key in compose_tables(project.name, {}, described):
        runtime = containers.inspect(key)["HostConfig"].get("Runtime") or ""
        if any(word in runtime for word in OWN_NETWORK_STACKS):
            survey["unprotected"][key] = f"its runtime is {runtime}"
            continue
        try:
            with containers.enter(key):
                survey["tables"][key] = read_translations()
                survey["detours"][key] = read_used_detours()
                survey["holds"][key] = read_holds()
        except (FileNotFoundError, ProcessLookupError):
            continue
        except OSError as e:
            survey["unprotected"][key] = f"its kernel has no nftables: {e.strerror}"
    return survey


def write_addresses(
    project: HostProject,
    book: Book,
    networks: Collection[str],
    translations: Mapping[str, Mapping[str, Translation]],
    seconds: float,
    holds: HostHolds,
) -> None:
    """Save a project's book, and give the clients on the networks its translations, of which some expire
    after so many seconds. They and the host get the ``holds``."""
    if book and os.path.exists(locate_record(project.name)):
        if book != read_books().get(project.name):
            _save_book(project, book)
    else:
        remove_book(project.name)
    known, containers = list_fleet_networks(project), _Containers(project)
    described = {name: containers.describe_network(known[name], {}) for name in networks if name in known}
    endpoints = {e["container"]: e for network in described.values() for e in network["endpoints"]}
    tables = compose_tables(project.name, translations, described)
    for key, table in tables.items():
        held = [HeldPort(*row) for row in holds["clients"].get(key, ())]
        if held:
            # A new translation must not lead a waiting call to an address that is not held yet.
            with contextlib.suppress(OSError), containers.enter(key):
                hold_calls(project.name, [*read_holds().get(project.name, ()), *held])
                quicken_repeats()
        _write_table(containers, endpoints[key], project.name, table, seconds, list_member_addresses(book))
        with contextlib.suppress(OSError), containers.enter(key):
            if not held:
                _report_overflow(project, f"of {endpoints[key]['name']}")
            hold_calls(project.name, held)
    try:
        if not holds["published"]:
            _report_overflow(project, "at its published ports")
        hold_published(project.name, [HeldPort(*row) for row in holds["published"]])
    except OSError as e:
        if holds["published"]:
            send_frame(NOTE, f"warning: the callers of its published ports can't wait: {e.strerror}")
    end_quick_repeats(tables, containers.enter)


def _save_book(project: HostProject, book: Book) -> None:
    """Save a book, unless the disk is full: services must start all the same, and other hosts have a copy."""
    try:
        write_durably(locate_book(project.name), book)
    except DiskFull as e:
        send_frame(NOTE, f"warning: the addresses of {project.name} are not recorded here: {e.args[0]}")


def _report_overflow(project: HostProject, whose: str) -> None:
    """Warn if the holds in this namespace, which are about to end, have had no room for some calls."""
    if has_overflowed(project.name):
        send_frame(
            NOTE,
            f"warning: only {MAX_WAITING_CALLS} calls {whose} could wait at once; others may have failed",
        )


def _write_table(
    containers: _Containers,
    client: Endpoint,
    project: str,
    table: Mapping[str, Target],
    seconds: float,
    of_members: Collection[str],
) -> None:
    container_id = client["container"]
    try:
        with containers.enter(container_id):
            former = read_translations().get(project, {})
            write_translations(project, table, seconds, calls_back=not client["takes_detours"])
            _cut_connections({a for a in former if a in of_members and former[a] != table.get(a)})
            _mend_detours(former)
    except OSError as e:
        if table and os.path.exists(
            f"/proc/{containers.inspect(container_id)['State']['Pid'] or '-'}/ns/net"
        ):
            name = containers.inspect(container_id)["Name"].lstrip("/")
            send_frame(
                NOTE, f"warning: {name} can't translate addresses ({e.strerror}): it may need a restart"
            )


def _mend_detours(former: Collection[str]) -> None:
    """Let the monitor's detours follow the new translations, since it may be frozen or dead. Those of the
    ``former`` translations' addresses only derive from the others."""
    if present := read_detours():
        stand_ins = {old: new for old, new in present.items() if old not in former}
        if (wanted := follow_translations(stand_ins, read_targets())) != present:
            write_detours(wanted, DETOUR_SECONDS)


def _cut_connections(addresses: Collection[str]) -> None:
    """End the connections that were translated from some addresses. A watcher would keep its own for good,
    and so still know a member under two addresses."""

    def is_translated(connection: ConntrackEntry) -> bool:
        called = connection.original.target
        return called in addresses and connection.reply.source != called

    if addresses:
        delete_stale_connections(addresses, is_translated)


def _free_all_clients(project: HostProject, lift: Callable[[str], None]) -> None:
    """Call ``lift`` in the namespace of each container that has one, with the container's name."""
    containers, clients = _Containers(project), []
    for entry in (entry for entry in containers.entries if entry["State"] in ("running", "paused")):
        details = containers.inspect(entry["Id"])
        if not details or details["HostConfig"]["NetworkMode"] == "host":
            continue
        clients.append(entry["Id"])
        with contextlib.suppress(OSError), containers.enter(entry["Id"]):
            lift(get_name(entry))
    end_quick_repeats(clients, containers.enter)


def lift_holds(project: HostProject) -> None:
    """Remove a project's holds from this host. That needs no other host to answer."""

    def lift_calls(name: str) -> None:
        _report_overflow(project, f"of {name}")
        hold_calls(project.name, ())

    with contextlib.suppress(OSError):
        _report_overflow(project, "at its published ports")
        hold_published(project.name, ())
    _free_all_clients(project, lift_calls)


def forget_addresses(project: HostProject) -> None:
    """Remove a project's translations, holds, holders and book from this host."""

    def forget_tables(name: str) -> None:
        write_translations(project.name, {}, 0)
        hold_calls(project.name, ())

    _free_all_clients(project, forget_tables)
    with contextlib.suppress(OSError):
        hold_published(project.name, ())
    remove_holders(project, {})
    remove_book(project.name)
