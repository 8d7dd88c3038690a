"""Says what works differently in a project because its services are on several hosts. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from shlex import quote

from overweave.agent.model.compose_insides import SERVICE_LABEL
from overweave.checks.doctor.proxies import find_socket_readers
from overweave.core.findings import Finding, warning
from overweave.core.wording import join_first_items
from overweave.projects.reading.model import Bundle

from .proxies import foresee_containers

Places = Mapping[str, Sequence[str]]


def _list_distant(bundle: Bundle, places: Places, name: str) -> list[str]:
    """Return the services that listen on their hosts, and are missing on some host of this one."""
    return [
        other
        for other, service in bundle.services.items()
        if (service.ports or service.is_in_host_network) and not {*places[name]} <= {*places[other]}
    ]


def find_broken_expectations(bundle: Bundle, places: Places, keepers: Collection[str]) -> list[Finding]:
    """Warn of the services that expect the whole project on their own host. The ``keepers`` have data."""
    return [*_find_broken_calls(bundle, places), *_find_local_sockets(bundle, places, keepers)]


def _find_local_sockets(bundle: Bundle, places: Places, keepers: Collection[str]) -> Iterator[Finding]:
    """Warn of the services with Docker's socket that miss some host of the project. Proxies have a warning of
    their own, which goes by labels."""
    readers = find_socket_readers(foresee_containers(bundle, places)).values()
    exempt = {*(bundle.fleet_socket or ()), *(c.labels[SERVICE_LABEL] for own in readers for _, c in own)}
    for name, service in bundle.services.items():
        unseen = [other for other, hosts in places.items() if not {*hosts} <= {*places[name]}]
        if service.socket_targets and service.replicas and unseen and name not in exempt:
            everywhere = ",".join(sorted({host for hosts in places.values() for host in hosts}))
            is_free = not service.has_fixed_address and name not in keepers
            option = f": `--place {quote(f'{bundle.name}/{name}={everywhere}')}`" if is_free else ""
            # Visitors call the present host, so a second proxy elsewhere would not help them.
            together = f": `--place {quote(f'{bundle.name}/{unseen[0]}={places[name][0]}')}`"
            ways = together if service.ports else f", or run one on each host{option}"
            yield warning(
                "placement.socket",
                f"{name} has Docker's socket, which shows only the containers of its own host",
                matters=f"it misses those of {join_first_items(unseen, 5)}",
                fix=f"if it needs them, place them together{ways}",
                host=places[name][0],
            )


def _find_broken_calls(bundle: Bundle, places: Places) -> Iterator[Finding]:
    """Warn of the services that seem to call another one through their host, where that no longer is."""
    for name, service in bundle.services.items():
        for other in _list_distant(bundle, places, name) if service.calls_host else ():
            numbers = {str(ports.first) for ports in bundle.services[other].ports} & service.numbers
            is_unreachable = not {*service.networks} & {*bundle.services[other].networks}
            if numbers or (other in service.dependencies and is_unreachable):
                port = f", port {min(numbers)}" if numbers else ""
                yield warning(
                    "placement.host-call",
                    f"{name} seems to call {other} through its own host{port}, and {other} is on "
                    f"{', '.join(places[other])}",
                    matters="nothing answers there",
                    fix=f"call {other} by its name, or `--place {quote(other)}={','.join(places[name])}`",
                    host=next(host for host in places[name] if host not in places[other]),
                )


def describe_differences(bundle: Bundle, places: Places) -> Iterator[str]:
    """Yield the notes for the plan."""
    for name, service in bundle.services.items():
        distant = _list_distant(bundle, places, name)
        if distant and service.calls_host and not service.is_in_host_network:
            yield f"through its host, {name} does not reach the ports of {join_first_items(distant, 5)}"
        if bundle.fleet_socket and "traefik.docker.allownonrunning" in map(str.lower, service.labels):
            yield (
                f"the fleet socket shows only running containers, so allowNonRunning of {name} has no effect"
            )
