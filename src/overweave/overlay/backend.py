"""Keeps the names that backends of other packages import. Overweave itself does not import this module."""

from __future__ import annotations

from overweave.core.model import ROUTED
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from .driver.backend import OverlayDriverBackend
from .interface.data_path import DataPath
from .interface.lookup import backend_of, load_data_paths, no_store, with_backend
from .interface.status import Membership, Status, Words
from .session import Session

__all__ = ["Backend", "Membership", "Status", "Words", "backend_of", "no_store", "with_backend"]


class Backend(OverlayDriverBackend):
    """The interface of a technology that runs the network, such as a swarm, a cluster store or plain
    routing."""

    overlay_driver = True
    """Whether the network uses Docker's overlay driver: engines gossip, containers leave through
    docker_gwbridge, and they have no IPv6."""

    @property
    def data_path(self) -> DataPath:
        """How container packets travel between hosts: by Docker's overlay driver if ``overlay_driver`` is
        set, else by routes between bridges."""
        if self.overlay_driver:
            return super().data_path
        return next(path for path in load_data_paths() if path.kind == ROUTED)

    def with_cuts(self, session: Session, facts: FleetFacts, plan: Plan) -> Plan:
        """Return a deployment's plan, annotated with the open container connections that applying it would
        break. The default adds none."""
        return plan

    def complete_plan(self, session: Session, facts: FleetFacts, plan: Plan) -> Plan:
        """Return a deployment's plan with details that need further queries to the hosts, such as the open
        connections that it would break."""
        return self.with_cuts(session, facts, plan)
