"""What a backend contributes to `fab status`."""

from __future__ import annotations

from typing import ClassVar

from overweave.core.frozen import frozen
from overweave.remote.facts.fleet import FleetFacts

from .lookup import backend_of


@frozen
class Membership:
    """A host's state in the control plane.

    - ``registered``: whether the host's engine takes part in the control plane.
    - ``sees``: the number of other engines that the host sees alive.
    - ``role``: a description of the host's part in the control plane.
    - ``down``: what is wrong with that part; empty if nothing is.
    """

    registered: bool
    sees: int
    role: str = "-"
    down: str = ""


@frozen
class Words:
    """The wording that `fab status` uses for a backend's control plane.

    - ``noun``: the word for the control plane, such as "store".
    - ``member``: the term for a host that runs a part of the control plane.
    - ``runs_it``: what such a host does, as a phrase that follows "none of these hosts".
    - ``label``: the text that precedes the control plane's summary.
    - ``gossip``: whether the report has a line on the gossip between the engines.
    """

    noun: str = "control plane"
    member: str = "host of the control plane"
    runs_it: str = "runs the control plane"
    label: str = ""
    gossip: bool = False


class Status:
    """A backend's part of the `fab status` report. The default methods report only which engines are
    members."""

    words = Words()
    data: ClassVar[dict[str, object]] = {"in_swarm": False}
    """Its own fields of the JSON report."""

    def hosts(self, facts: FleetFacts) -> dict[str, Membership]:
        """Return each host's state in the control plane, by name."""
        members = {name for name, host in facts.hosts.items() if backend_of(facts.fleet).is_member(host)}
        outside = Membership(False, 0, down="the engine is not part of the overlay")
        return {n: Membership(True, len(members) - 1) if n in members else outside for n in facts.fleet.names}

    def summary(self, facts: FleetFacts) -> str:
        """Describe the state of the control plane in one line."""
        members = self.hosts(facts).values()
        return f"{sum(member.registered for member in members)} of {len(members)} engines take part"

    def down(self, facts: FleetFacts) -> str:
        """Return what is wrong with the control plane as a whole, or "" if nothing is."""
        return ""

    def is_led_elsewhere(self, facts: FleetFacts) -> bool:
        """Whether the control plane was not asked, because other machines than these hosts run it."""
        return False

    def unlisted(self, facts: FleetFacts) -> list[str]:
        """Return a sentence for each cluster member that is not one of the fleet's hosts."""
        return []

    def listing(self, facts: FleetFacts, network: str) -> set[str]:
        """Return the hosts on which `docker network ls` is expected to show this network."""
        return set(facts.fleet.names)
