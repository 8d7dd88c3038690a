"""The properties and wording of a backend that depend on no facts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.findings import Severity
from overweave.core.frozen import frozen

SETTLE_SECONDS = 35.0
"""An engine that restarted learns names, and where containers are, by the gossip's next full exchange at the
latest (30 s, memberlist). Both were seen that late once, on a loaded machine, where the store's host was a
batch of its own."""


@frozen
class Words:
    """The wording that `overweave status` uses for a backend's control plane.

    - ``noun``: the word for the control plane, such as "store".
    - ``member``: the term for a host that runs a part of the control plane.
    - ``runs_it``: what such a host does, as a phrase that follows "none of these hosts".
    - ``label``: the text that precedes the control plane's summary.
    """

    noun: str = "control plane"
    member: str = "host of the control plane"
    runs_it: str = "runs the control plane"
    label: str = ""


@frozen
class Traits:
    """How a backend differs from others, on any fleet."""

    scope: str
    """The scope that engines show for its networks."""
    noun: str = "cluster"
    """What messages call its control plane."""
    attachable: bool = False
    """Containers join its networks only if these are created as attachable."""
    unique_names: bool = False
    """A container's name can exist only once on a network."""
    needs_anchors: bool = False
    """An engine is harmed when its last container leaves an overlay: see `anchor`."""
    keeps_addresses: bool = False
    """A host keeps the address with which it joined, whatever the inventory says later."""
    ipv6: bool = False
    """Hosts may advertise IPv6 addresses."""
    skips_unreachable: bool = False
    """Its deployments take ``--skip-unreachable``."""
    tells_dead_hosts: bool = False
    """A host that was removed as dead learns that from the others, so their guards go on admitting it."""
    reconnects_containers: bool = False
    """When it replaces its network, it moves the containers to the new one."""
    routes_on_hosts: bool = False
    """The subnets of its networks are in the routing table of each host, so containers need no
    docker_gwbridge."""
    convergence_seconds: float = SETTLE_SECONDS
    """How long engines may take to learn of each other's containers after a change."""
    instead_of_store: str = "`overweave status` shows its state"
    """The hint for a task that needs a key-value store."""
    encrypts_networks: bool = False
    """Its control plane distributes the keys for the overlay driver's option ``encrypted``."""
    same_host_name: tuple[Severity, str] = (Severity.ERROR, "engines tell each other apart by host name")
    """How severe it is that two hosts have one name, and why."""
    harm_of_live_restore: str = ""
    """Why live-restore deserves a warning, if it does."""
    main_network_check: str = ""
    """The name of doctor's findings on a missing main network or anchor, if the backend has its own."""
    not_joined: str = "is not part of the overlay"
    """The text that follows "the running engine" in the message about an engine outside the overlay."""
    engines_register: bool = False
    """Engines find each other by the addresses that they register in a store. One that has restarted is
    awaited there, and joined to the gossip."""
    words: Words = field(default_factory=Words)
    data: Mapping[str, object] = field(default_factory=lambda: {"in_swarm": False})
    """Its own fields in the JSON report of `status`."""
