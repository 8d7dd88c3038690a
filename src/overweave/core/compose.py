"""A Compose project: where its files are, and what it needs of the fleet. Frozen."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING

from .declared_networks import TrustedRanges, WantedNetwork
from .frozen import frozen
from .names import is_valid_swarm_name

if TYPE_CHECKING:
    from overweave.agent.model.visits import ListedVisit


@frozen
class WantedVisits:
    """What an entry of the inventory says about a project's visits."""

    listed: tuple[ListedVisit, ...] = ()
    is_off: bool = False


@frozen
class ListedMembers:
    """What an entry of the inventory says about clusters: their ``sets`` of services, and the ``exceptions``
    that only look like members. An option, and not the inventory, has named the ``told`` ones among them."""

    sets: tuple[tuple[str, ...], ...] = ()
    exceptions: tuple[str, ...] = ()
    told: tuple[str, ...] = ()


@frozen
class ListedDetours:
    """What an entry of the inventory says about detours: the ``clients`` that get them although they are no
    proxies, and the ``exceptions``, which take no part in any."""

    clients: tuple[str, ...] = ()
    exceptions: tuple[str, ...] = ()


@frozen
class DeclinedHolds:
    """What an entry of the inventory says about holds: no caller of the ``exceptions`` waits, and none at all
    if it ``is_off``."""

    exceptions: tuple[str, ...] = ()
    is_off: bool = False


@frozen
class ComposeSource:
    """The files of one project, and the options with which `docker compose` reads them.

    ``file`` may be a folder. Empty fields leave the choice to Compose's defaults.
    """

    file: Path
    overrides: tuple[Path, ...] = ()
    project: str = ""
    env_files: tuple[Path, ...] = ()
    profiles: tuple[str, ...] = ()
    place: tuple[tuple[str, tuple[str, ...]], ...] = ()
    """Services, each with its hosts."""
    fleet_socket: tuple[str, ...] | None = None
    separate_data: tuple[str, ...] = ()
    """The services of which each host may have its own data, or none."""
    visits: WantedVisits | None = field(default=None, compare=False)
    """None for a project that the inventory does not list, which keeps what the hosts have recorded."""
    members: ListedMembers | None = field(default=None, compare=False)
    """None as for ``visits``."""
    detours: ListedDetours | None = field(default=None, compare=False)
    """None as for ``visits``."""
    holds: DeclinedHolds | None = field(default=None, compare=False)
    """None as for ``visits``."""
    takes_any_commit: bool = field(default=False, compare=False)
    """`up` may deploy a checkout that lacks the deployed commit."""
    is_named_by_user: bool = field(default=False, compare=False)
    """-p, the shell or this run's env file gives the project another name than it would have had."""

    @property
    def is_listed(self) -> bool:
        """Whether it is an entry of the inventory."""
        return self.visits is not None

    @property
    def folder(self) -> Path:
        return self.file if self.file.is_dir() else self.file.parent

    @classmethod
    def parse(cls, text: str) -> ComposeSource:
        """Read a value of --compose: a file or folder, or FILE:OVERRIDE as in $COMPOSE_FILE."""
        first, *overrides = (
            Path(os.path.abspath(word)) for word in ([text] if os.path.exists(text) else text.split(":"))
        )
        return cls(first, tuple(overrides))


@frozen
class ServiceGroup:
    """Services that must run on the same host, the reasons for that, and the command that starts them."""

    services: tuple[str, ...]
    reasons: tuple[str, ...]
    command: str


@frozen
class AddressUse:
    """A service needs its host to be on a network. Its port ``is_published`` on the gateway, or else it is in
    the host's network, and calls a container's fixed address. One that ``is_guessed`` stands nowhere in its
    settings, but its program may put it together."""

    service: str
    address: str
    network: str
    is_published: bool
    is_guessed: bool = False

    def __str__(self) -> str:
        if self.is_published:
            return f"service {self.service} publishes a port on {self.address}, the gateway of {self.network}"
        called = f"{self.address} on {self.network}"
        verb = "may call a fixed address, such as" if self.is_guessed else "seems to call"
        return f"service {self.service} is in its host's network, and {verb} {called}"

    @property
    def fix(self) -> str:
        if self.is_published:
            return f"publish no port there, and let the other containers call {self.service} by its name"
        return (
            f"{'if it does, ' * self.is_guessed}put {self.service} on that network, let it call a published "
            "port, or use the routed backend"
        )


@frozen
class HostCall:
    """A service calls a port of its own host, as by host.docker.internal. The ``server`` is "" unless one
    service of the project answers there."""

    caller: str
    port: int
    server: str

    def __str__(self) -> str:
        if self.server:
            return f"{self.caller} calls {self.server} through port {self.port} of its host"
        return f"{self.caller} calls port {self.port} of its host"


@frozen
class ComposeProject:
    """What Overweave takes from a project's files. It holds no environment and no secret.

    - ``networks``: the networks that are to span the fleet.
    - ``external``: the names of the networks that the project expects to exist.
    - ``groups``: all services, each group after those that it depends on.
    - ``notes``: what works differently than on one host.
    - ``shell_variables``: the names of the variables that its networks take from the user's shell.
    - ``network_names``: Docker's name for each key of its `networks:`.
    - ``has_builds``: some service has `build:`.
    - ``address_uses``: what works only where hosts have an address on its networks.
    - ``host_calls``: what works only if something answers on a service's own host.
    - ``creatable``: the external networks that a run creates if no host has a network of their name.
    - ``pinned``: the services whose containers get pins if a run moves them to a new network.
    - ``replaced``: the hosts and names of the containers that the run replaces soon after such a move, each
      with its program if it is a proxy.
    - ``trusted``: by network, the ranges in its services' settings, if a run may have to choose a subnet.
    """

    name: str
    networks: tuple[WantedNetwork, ...]
    external: tuple[str, ...]
    groups: tuple[ServiceGroup, ...]
    notes: tuple[str, ...]
    shell_variables: tuple[str, ...] = ()
    network_names: Mapping[str, str] = field(default_factory=dict, compare=False)
    has_builds: bool = field(default=False, compare=False)
    address_uses: tuple[AddressUse, ...] = field(default=(), compare=False)
    host_calls: tuple[HostCall, ...] = field(default=(), compare=False)
    creatable: tuple[str, ...] = field(default=(), compare=False)
    pinned: tuple[str, ...] = field(default=(), compare=False)
    replaced: Mapping[tuple[str, str], str] = field(default_factory=dict, compare=False)
    trusted: Mapping[str, tuple[TrustedRanges, ...]] = field(default_factory=dict, compare=False, repr=False)

    @property
    def routed_feature(self) -> str:
        """A setting of its networks that only the routed backend has, or ""."""
        for network in self.networks:
            features = {
                "the IPv6": network.ipv6,
                "the bridge options": any(".bridge." in key for key in network.options),
                "the name": not is_valid_swarm_name(network.name),
            }
            if feature := next((name for name, is_used in features.items() if is_used), ""):
                return f"{feature} that network {network.name} needs"
        return ""
