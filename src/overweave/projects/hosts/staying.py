"""Says which services are bound to their host, and which ones a drain therefore leaves there. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.host_health import name_service
from overweave.agent.model.members import find_set, list_members
from overweave.agent.model.needs import ANY_ADDRESS, Ports
from overweave.agent.model.placement import Placement
from overweave.core.errors import UsageError
from overweave.core.grouping import join_groups
from overweave.projects.reading.model import Bundle
from overweave.projects.releases.history import find_history, get_attempt
from overweave.projects.survey.facts import HostState, States, find_placement

from .host_calls import list_host_calls
from .socket_readers import find_binding_readers

PUBLISHES, CALLS = "it publishes a port", "it calls a port of its host"
UNVISITED = "its visitors all come through a port of that host"


class Staying(NamedTuple):
    """Who stays on a drained host. Names are as in PROJECT/SERVICE.

    - ``named``: the services that the user names.
    - ``keeps_ports``: whether those stay that clients reach by the host's address, or that call its ports.
    - ``sharing``: the groups of services that have the same data.
    - ``keeps_members``: whether members stay even if a host is free for them.
    - ``keeps_unvisited``: whether those stay that only the host's own ports lead to: the ``unvisited``.
    - ``members``: why each member stays, once the drain has chosen its targets.
    - ``placed``: the services whose hosts the user names, so that their ports may move.
    """

    named: Collection[str] = ()
    keeps_ports: bool = False
    sharing: Sequence[Collection[str]] = ()
    keeps_members: bool = False
    keeps_unvisited: bool = False
    unvisited: Collection[str] = ()
    members: Mapping[str, str] = {}
    placed: Collection[str] = ()


def should_keep_ports(*, stay_published: bool, move_published: bool) -> bool:
    """Return whether a drain with these options leaves the services with ports. Raises `UsageError`."""
    if stay_published and move_published:
        raise UsageError("--stay-published and --move-published contradict each other", hint="leave one out")
    return not move_published


def list_fellow_hosts(placement: Placement, service: str, host: str) -> set[str]:
    """Return the other hosts that have a member of a service's set."""
    members = list_members(placement, find_set(placement["members"], service))
    return {other for _, other in members} - {host}


def find_staying_members(
    projects: Mapping[str, States],
    wishes: Mapping[str, Mapping[str, Sequence[str]]],
    host: str,
    *,
    keeps_all: bool,
) -> dict[str, str]:
    """Return why members don't follow a drain's ``wishes``. A set that is all on the drained host has nothing
    to lose by a move, and no fellow that would serve meanwhile."""
    reasons = {}
    for project, places in wishes.items():
        placement = find_placement(projects[project])
        for service, hosts in places.items():
            taken = list_fellow_hosts(placement, service, host)
            if not (taken and host in placement["services"][service]):
                continue
            if keeps_all:
                reasons[name_service(project, service)] = "it is a member of a set"
            elif taken.issuperset(hosts):
                reasons[name_service(project, service)] = "it would be beside another member of its set"
    return reasons


def is_published(bundle: Bundle, state: HostState, name: str) -> bool:
    """Return whether clients reach a service by the address of its host."""
    service = bundle.services[name]
    # A survey does not say whether such a service listens.
    listens_on_host = service.is_in_host_network and state.runs(name)
    return bool(service.ports or listens_on_host or any(c.ports for c in state.list_containers(name)))


def describe_moved_ports(
    bundle: Bundle, states: States, hosts: Mapping[str, Sequence[str]], addresses: Mapping[str, str]
) -> Iterator[str]:
    """Yield a warning for each service that clients reach by a host which it leaves."""
    placed = find_placement(states)["services"]
    for name, new in hosts.items():
        former = [host for host in states if host in placed.get(name, ()) or states[host].runs(name)]
        if old := [host for host in former if host not in new and is_published(bundle, states[host], name)]:
            ports = bundle.services[name].ports
            before, after = (
                format_addresses([addresses.get(h, h) for h in own], ports) for own in (old, new)
            )
            yield f"{name} no longer answers at {before}: its clients have to call {after}"


def format_addresses(hosts: Sequence[str], published: Sequence[Ports]) -> str:
    """Return where clients find some ports of some hosts; only the hosts if no port is fixed."""

    def format_address(host: str, ports: Ports) -> str:
        address = host if ports.address in ANY_ADDRESS else ports.address
        numbers = f"{ports.first}-{ports.last}" if ports.last > ports.first else ports.first
        text = f"[{address}]:{numbers}" if ":" in address else f"{address}:{numbers}"
        return text if address == host else f"{text} on {host}"

    return ", ".join(
        dict.fromkeys(format_address(host, ports) for host in hosts for ports in published) or hosts
    )


def find_staying(staying: Staying, projects: Sequence[tuple[Bundle, States]], host: str) -> dict[str, str]:
    """Return why each service stays on a drained host."""
    reasons = {**staying.members, **dict.fromkeys(staying.named, "you have said so")}
    ties = list(staying.sharing)
    for bundle, states in projects:
        ties += (
            [name_service(bundle.name, name) for name in group.services] for group in bundle.summary.groups
        )
        ties += (
            [name_service(bundle.name, name) for name in (call.caller, call.server)]
            for call in list_host_calls(bundle)
            if call.server
        )
        here = {name: [host] for name in bundle.services if states[host].list_containers(name)}
        for name, (need, reader) in find_binding_readers(bundle, states, here).items():
            if need.kind and name_service(bundle.name, name) not in staying.placed:
                ties.append([name_service(bundle.name, name), name_service(reader.project, reader.service)])
        for name in bundle.services if staying.keeps_ports else ():
            key = name_service(bundle.name, name)
            if key not in staying.placed and (why := _find_bond(bundle, states, host, name)):
                reasons.setdefault(key, why)
    unvisited = {*staying.unvisited} if staying.keeps_ports and not staying.placed else set()
    for group in join_groups(ties):
        if not group <= unvisited:
            unvisited -= group
        if leaders := sorted(group & reasons.keys()):
            reasons = dict.fromkeys(sorted(group), f"it is tied to {leaders[0]}") | reasons
    return dict.fromkeys(sorted(unvisited), UNVISITED) | reasons


def _find_bond(bundle: Bundle, states: States, host: str, name: str) -> str:
    """Say how ports bind a service to a host; "" if they don't. One whose move to the host was cut off may go
    back."""
    former = get_attempt(find_history(states), name)["former"]
    if not states[host].list_containers(name) or (former and host not in former):
        return ""
    if is_published(bundle, states[host], name):
        return PUBLISHES
    return CALLS if any(call.caller == name for call in list_host_calls(bundle)) else ""


def advise_on_staying(reasons: Mapping[str, str]) -> Iterator[str]:
    """Yield the option that moves the services which stay for their ports, if there are any."""
    if {PUBLISHES, CALLS}.intersection(reasons.values()):
        yield "`--move-published` moves the services that stay for a port, and so changes their address"
