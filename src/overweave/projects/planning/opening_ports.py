"""Names the ports that a running service is about to open to other machines. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from overweave.agent.model.needs import ANY_ADDRESS, Ports
from overweave.core.wording import join_first_items
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States


def describe_opening_ports(bundle: Bundle, states: States, started: Collection[str]) -> Iterator[str]:
    """Yield a line for each of the ``started`` services that runs without such a port so far."""
    held = [
        ports
        for state in states.values()
        for ports, holder in state.port_holders
        if holder.project == bundle.name
    ]
    for name in sorted(name for name in started if any(state.runs(name) for state in states.values())):
        wanted = (ports for ports in bundle.services[name].ports if ports.first and not _is_local(ports))
        if opening := [_format_ports(ports) for ports in wanted if not any(_covers(h, ports) for h in held)]:
            yield f"{name} opens port {join_first_items([*dict.fromkeys(opening)], 10)} to other machines"


def _is_local(ports: Ports) -> bool:
    return ports.address.startswith("127.") or ports.address == "::1"


def _covers(held: Ports, wanted: Ports) -> bool:
    return held.overlaps(wanted) and held.address in (*ANY_ADDRESS, wanted.address)


def _format_ports(ports: Ports) -> str:
    numbers = f"{ports.first}-{ports.last}" if ports.size > 1 else str(ports.first)
    return numbers if ports.protocol == "tcp" else f"{numbers}/{ports.protocol}"
