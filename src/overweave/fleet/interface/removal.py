"""How a backend lets hosts go, and how it is removed from all of them. The methods plan, and may raise
`Refused`; the tasks add the tunnel and the inventory's networks."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Protocol

from overweave.core.model import Host
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import Plan


class Dead(Protocol):
    """The operations with which a backend plans a teardown when `overweave destroy-overlay --dead` declares
    some hosts permanently lost."""

    def forget(self) -> Plan:
        """Plan the removal of the dead hosts, as `remove-host --dead` does."""

    def refuse_unless_gone(self, facts: FleetFacts) -> None:
        """Raise `Refused` if the overlay is in use, if other hosts than the named ones are missing, or if a
        named host answers."""

    def teardown(self, facts: FleetFacts, *, alone: bool = False) -> Plan:
        """Plan the teardown of the remaining hosts. With ``alone`` the plan disregards the absent hosts."""


class Removal(ABC):
    """Plans the removal of a live host, of a dead host, and of the whole network. A subclass needs only
    those three plans."""

    readdress_cost = "Its engine restarts for that"
    """What it costs a host to get another address."""

    @abstractmethod
    def plan_leave(
        self, session: Session, live: Live, name: str, address: str, *, disconnect: bool
    ) -> tuple[Plan, str]:
        """Plan the removal of the reachable host ``name``. Return the plan and the host's address, which
        is ``address`` if that is given.

        Users' containers on the host's overlays prevent the removal, unless ``disconnect`` allows
        disconnecting them.
        """

    @abstractmethod
    def plan_forget(
        self, session: Session, live: Live, name: str, host: Host | None, address: str
    ) -> tuple[Plan, str]:
        """Plan the removal of the permanently lost host ``name``. Return the plan and the address that the
        host had.

        Its inventory entry (``host``) and its ``address`` help to identify it; they are None and "" if
        unknown.
        """

    def plan_shut_out(self, facts: FleetFacts, address: str) -> Plan:
        """Plan what keeps a dead host's containers unreachable if it returns, besides `plan_forget`."""
        return Plan()

    def is_forgotten(self, facts: FleetFacts, name: str) -> bool:
        """Return whether a host was removed as dead, and needs a repair before a deployment can add it."""
        return False

    def facts_after(self, facts: FleetFacts, plan: Plan) -> FleetFacts:
        """Predict the fleet's facts after ``plan`` has removed a dead host, as far as they matter to a
        deployment."""
        return facts

    def prepare_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Plan the steps that must run before the network's teardown can be planned. ``alone`` says that all
        absent machines are known to be dead."""
        return Plan()

    @abstractmethod
    def plan_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Plan the teardown of the overlay. ``alone`` says that all machines that are `absent` are known to
        be dead."""

    def absent(self, facts: FleetFacts) -> dict[str, int]:
        """Return the addresses of the overlay's machines that may be dead, each with a TCP port of its
        engine."""
        return {}

    def plan_destroy_without(self, session: Session, facts: FleetFacts, dead: Dead) -> Plan:
        """Plan the teardown of the hosts that are not ``dead``."""
        dead.refuse_unless_gone(facts)
        return dead.teardown(facts, alone=True)
