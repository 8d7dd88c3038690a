"""The state of a control plane, in terms that are the same for all backends."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from overweave.core.findings import Finding
from overweave.core.frozen import frozen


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
class ControlPlane:
    """What the facts say of a backend's control plane."""

    hosts: Mapping[str, Membership]
    summary: str
    """Its line in `status`."""
    down: str = ""
    """What is wrong with it as a whole."""
    is_led_elsewhere: bool = False
    """It was not asked, because other machines than these hosts run it."""
    is_electing: bool = False
    """It had no leader, although enough of its members run to elect one."""
    hides_networks: bool = False
    """Engines don't show their networks now, because it does not answer."""
    missing_network_hint: str = ""
    """Why the hosts may not list a network although it exists."""
    knows_all_members: bool = False
    """The facts list every member, also those that the run was not given."""
    unnamed_engines: Sequence[str] = ()
    """The names or addresses of the members that the run was not given."""
    other_addresses: Collection[str] = ()
    """The addresses that the guard must admit besides those of the run's hosts. It finds a swarm's nodes
    itself."""
    unlisted: Sequence[str] = ()
    """A sentence on each of those, for `status`."""
    warnings: Sequence[str] = ()
    """A line on each risk, with its fix, for `status`."""
    obstacles: Sequence[Finding] = ()
    """The errors because of which a host's containers, once stopped, would not start again."""
    setup: str = ""
    """Where it runs and how engines find it, if Docker does not bring it along; for a deployment's end.
    Only `cli/` reads it, but backends of other packages may set it."""
