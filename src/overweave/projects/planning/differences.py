"""Says what works differently in a project because its services are on several hosts. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote

from overweave.core.findings import Finding, warning
from overweave.core.wording import join_first_items
from overweave.projects.reading.model import Bundle

Places = Mapping[str, Sequence[str]]


def _list_distant(bundle: Bundle, places: Places, name: str) -> list[str]:
    """Return the services that listen on their hosts, and are missing on some host of this one."""
    return [
        other
        for other, service in bundle.services.items()
        if (service.ports or service.is_in_host_network) and not {*places[name]} <= {*places[other]}
    ]


def find_broken_calls(bundle: Bundle, places: Places) -> Iterator[Finding]:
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
