"""Keeps the holds of a run, and decides which addresses and ports they cover."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakKeyDictionary

from overweave.agent.model.addresses import HOLD_PREFIX, Endpoint, Pin, get_home
from overweave.agent.model.holds import HOLD_SECONDS, HeldPort, HostHolds, Look, Server
from overweave.core.parallel import CancelFlag

from .fleet import FleetAddresses
from .leases import Leases
from .targets import is_serving
from .translations import FAMILIES

if TYPE_CHECKING:
    from .decisions import AddressScope


@dataclass(eq=False)
class Hold:
    """A ``service`` that stops on a ``host``, and starts again there or on one of the ``targets``. Times are
    seconds since the epoch.

    - ``holds_ports``: the callers of its published ports wait, too.
    - ``began``: until then, only its names are looked after.
    - ``is_stopping``: its containers may still be the former ones.
    - ``look``: what was seen of it last, on the ``look_host``, and ``since`` when.
    - ``opened``: since when only proxies and the callers of published ports wait; 0 while all do.
    - ``stalled``: the IDs of the containers that don't wait, because that had stopped their other work.
    - ``is_awaited``: the run's later stops wait for its service.
    """

    service: str
    host: str
    targets: Sequence[str]
    server: Server
    holds_ports: bool
    began: float = 0
    is_stopping: bool = True
    look: Look = field(default_factory=Look)
    look_host: str = ""
    since: float = 0
    next_look: float = 0
    opened: float = 0
    stalled: set[str] = field(default_factory=set)
    is_awaited: bool = True

    @property
    def ends(self) -> float:
        """When it ends at the latest."""
        return self.began + HOLD_SECONDS

    def covers(self, client: Endpoint) -> bool:
        """Return whether a container's calls wait."""
        return client["container"] not in self.stalled and bool(client["proxy"] or not self.opened)

    @property
    def hosts(self) -> set[str]:
        return {self.host, *self.targets}

    @property
    def keeper(self) -> str:
        """What stands for the keeper of its names where a lease or a grant has a container's ID."""
        return f"{HOLD_PREFIX}{self.service}@{self.host}"


class EndedHold(NamedTuple):
    """For how many ``seconds`` a service's callers were held, until which ``time``. Unless it ``is_served``,
    they have found no service afterwards."""

    service: str
    host: str
    seconds: float
    time: float
    is_served: bool


@dataclass
class Ledger:
    """The holds of one project. Whoever looks at them or ends them has the ``lock``.

    - ``scope``: that of the step which has last begun one.
    - ``is_open``: some host may have one.
    - ``clients``: the IDs of the containers that were last told to wait, by host.
    - ``freed``: when each service's last hold has let other containers through.
    - ``renewed``: when the holds were last written.
    - ``last_start``: when the run has last started or stopped a service.
    """

    standing: list[Hold] = field(default_factory=list)
    ended: list[EndedHold] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)
    scope: AddressScope | None = None
    is_open: bool = False
    is_watched: bool = False
    clients: Mapping[str, Sequence[str]] = field(default_factory=dict)
    freed: dict[str, float] = field(default_factory=dict)
    next_stall_look: float = 0
    renewed: float = 0
    last_start: float = 0


_LEDGERS: WeakKeyDictionary[CancelFlag, dict[str, Ledger]] = WeakKeyDictionary()
"""A hold outlasts its step and its plan, as into an undo. All plans of a run share its flag."""


def get_ledgers(run: CancelFlag) -> dict[str, Ledger]:
    """Return the ledger of each project that a run has worked on."""
    return _LEDGERS.setdefault(run, {})


def get_ledger(run: CancelFlag, project: str) -> Ledger:
    return get_ledgers(run).setdefault(project, Ledger())


def hide_held(fleet: FleetAddresses, project: str, holds: Sequence[Hold]) -> None:
    """Mark the containers of held services as hidden, so that calls go to another replica where they may."""
    held = {(host, project, hold.service) for hold in holds if hold.began for host in hold.hosts}
    for host, endpoint in (found for name in fleet.networks for found in fleet.list_attached(name)):
        endpoint["is_hidden"] |= (host, endpoint["project"], endpoint["service"]) in held


def choose_keeper_address(leases: Leases, hold: Hold) -> Pin | None:
    """Return the address at which an idle container keeps a service's names on a network, if it needs one."""
    if hold.began:
        return leases.find_loan(hold.keeper)
    surveys, own = leases.fleet.surveys, (leases.project, hold.service)
    clients = [c for _, c in leases.fleet.iter_clients(leases.network) if (c["project"], c["service"]) != own]
    others = (m for m in leases.members if m.endpoint["service"] == hold.service and m.host != hold.host)
    # One that gets no translation might remember the keeper's address.
    unprotected = {key for survey in surveys.values() for key in survey["unprotected"]}
    if leases.network not in hold.server["names"] or any(map(is_serving, others)) or not clients:
        return None
    if any(client["container"] in unprotected for client in clients):
        return None
    return leases.lend_address(hold.service, hold.host, hold.keeper)


def compose_holds(
    fleet: FleetAddresses, networks: Mapping[str, Leases], holds: Sequence[Hold]
) -> dict[str, HostHolds]:
    """Return what each host is to hold.

    The containers of a held service are not held themselves: their open requests could never finish.
    """
    wanted = {host: HostHolds(clients={}, published=[]) for host in fleet.surveys}
    holds = [hold for hold in holds if hold.began and hold.ends > fleet.now]
    for hold in (hold for hold in holds if hold.holds_ports and hold.host in wanted):
        published = hold.server["published"]
        wanted[hold.host]["published"] += (HeldPort(a, port, hold.ends - fleet.now) for a, port in published)
    for name, leases in networks.items():
        held = [
            (hold, HeldPort(address, port, hold.ends - fleet.now))
            for hold in holds
            for address in sorted({*_iter_addresses(leases, hold)})
            for port in hold.server["ports"]
        ]
        exempt = {(host, leases.project, hold.service) for hold in holds for host in hold.hosts}
        for host, client in fleet.iter_clients(name) if held else ():
            own = [port for hold, port in held if hold.covers(client)]
            if own and (host, client["project"], client["service"]) not in exempt:
                wanted[host]["clients"].setdefault(client["container"], []).extend(own)
    return wanted


def _iter_addresses(leases: Leases, hold: Hold) -> Iterator[str]:
    """Yield the addresses that a held service has, had or gets, except for those that another has taken."""
    own = leases.project, hold.service
    taken = {
        endpoint[family]
        for occupants in leases.occupants.values()
        for host, endpoint in occupants
        if (endpoint["project"], endpoint["service"]) != own or host not in hold.hosts
        for family in FAMILIES
    }
    addresses = [*hold.server["addresses"].get(leases.network, ())]
    for address, lease in leases.leases.items():
        if lease["service"] == hold.service and {lease["host"], get_home(lease)} & hold.hosts:
            addresses += (address, lease["address6"])
    yield from (address for address in addresses if address and address not in taken)
