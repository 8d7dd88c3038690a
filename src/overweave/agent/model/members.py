"""The sets of a project: services that form one cluster. A *member* is one of them on one host."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .data_keys import parse_key

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from .placement import Placement

NAME_VARIABLE = "OVERWEAVE_MEMBER"


def find_set(sets: Iterable[Sequence[str]], service: str) -> list[str]:
    """Return the services of a service's set, with itself; none if it is no member."""
    return next(([*services] for services in sets if service in services), [])


def list_members(placement: Placement, services: Iterable[str]) -> list[tuple[str, str]]:
    """Return each of these services with each of its hosts."""
    return [(service, host) for service in services for host in placement["services"].get(service, ())]


def list_member_numbers(placement: Placement, service: str) -> dict[str, int]:
    """Return the number of a service's member on each host, also on those that it has left. Without
    recorded numbers, its hosts are counted."""
    hosts = sorted(placement["services"].get(service, ()))
    return placement["member_numbers"].get(service) or {host: n for n, host in enumerate(hosts, 1)}


def has_members(placement: Placement, service: str) -> bool:
    """Return whether a service's containers are members. The last one of a cluster stays a member."""
    return service in placement["member_numbers"] or bool(find_set(placement["members"], service))


def list_namespace(owners: Mapping[str, str], service: str) -> list[str]:
    """Return a service, and then the others in its network namespace. See `Placement.network_owners`."""
    found = [service]
    for name in found:
        linked = (other for pair in sorted(owners.items()) if name in pair for other in pair)
        found += [other for other in linked if other not in found]
    return found


def answers_for_members(placement: Placement, service: str) -> bool:
    """Return whether a service's addresses are those of members: its own, or others in its namespace."""
    return any(has_members(placement, name) for name in list_namespace(placement["network_owners"], service))


def find_member_number(placement: Placement, service: str, host: str) -> int | None:
    """Return the number of the member that a service has or had on a host: 0 if it is unknown, and None if
    the service has no members."""
    if not has_members(placement, service):
        return None
    if service not in placement["member_numbers"] and len(placement["services"].get(service, ())) < 2:
        return 1
    return list_member_numbers(placement, service).get(host, 0)


def format_member_name(service: str, number: int) -> str:
    return f"{service}-{number}"


def guess_sets(placement: Placement) -> list[list[str]]:
    """Return the sets that the data shows in the placement of a release which recorded none. Paths of the
    hosts are left out, since they may be on a file server."""
    servers = placement["services"].keys() - {*placement["jobs"]}
    spread: set[str] = set()
    by_image: dict[str, set[str]] = {}
    for key, place in placement["data"].items():
        writers = servers.intersection(service for service, _ in place["mounts"])
        if not parse_key(key).path.startswith(("/", "~")):
            spread.update(service for service in writers if placement["services"][service][1:])
            if len(writers) == 1 and place["image"]:
                by_image.setdefault(place["image"], set()).update(writers)
    sets = [sorted(services) for services in by_image.values() if len(services) > 1]
    return sorted([*sets, *([service] for service in spread if not find_set(sets, service))])
