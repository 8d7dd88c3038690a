"""Whether machines that were not named still run their part of the overlay."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.errors import ConnectionProblem, NoWayToPorts
from overweave.core.parallel import each

from .session import Session


def answering(session: Session, host: str, ports: Mapping[str, int]) -> list[str]:
    """The addresses whose TCP port takes a connection from ``host``. Raises `NoWayToPorts` if it can't
    try."""

    def answers(address: str) -> bool:
        try:
            session.hosts[host].stream(address, ports[address]).close()
        except NoWayToPorts:
            raise
        except ConnectionProblem:
            return False
        return True

    results = each(ports, answers, cancel=session.cancel).all()
    return [address for address in ports if results[address]]
