"""What the planner is asked to do with one project."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import field
from pathlib import Path
from typing import NamedTuple

from overweave.agent.model.placement import Placement
from overweave.agent.model.releases import UP
from overweave.core.compose import DeclinedHolds, ListedDetours, ListedMembers
from overweave.core.frozen import frozen
from overweave.projects.data.choices import Choices
from overweave.projects.data.views import Volumes
from overweave.projects.hosts.placement import Wishes
from overweave.projects.releases.history import Target
from overweave.projects.releases.origins import ProjectInputs
from overweave.projects.steps.services import WAIT_SECONDS

DRAIN_SECONDS = 5.0


class Restore(NamedTuple):
    """A shell ``command`` in a service's container reads the ``backup``, before anybody can reach it.

    - ``skips_check``: the backup need not be whole.
    - ``consent``: what the user has given to --set-aside.
    - ``clears_target``: the data on the service's new host is set aside, even if it is the valid copy.
    """

    service: str
    backup: Path
    command: str
    skips_check: bool = False
    consent: str = ""
    clears_target: bool = False


class OneOffWish(NamedTuple):
    """The ``service`` of which `run` wants a container, and the ``host`` for it, if the user names one."""

    service: str
    host: str = ""


class Cause(NamedTuple):
    """The change as the hosts record it: its kind, the host that it is about, and the release and the
    services of a rollback. The planner only tells an undo by it."""

    kind: str = UP
    host: str = ""
    release: int = 0
    services: Sequence[str] = ()


@frozen
class Intent:
    """The run begins at ``time``, and is that of ``who``.

    - ``typed``: those of the ``wishes`` that the command line has. The others yield to a drained host.
    - ``members``: what the inventory says of sets; None keeps what the hosts have recorded.
    - ``detours``, ``holds``: the same for those.
    - ``spreads``: the services without a wish are placed apart.
    - ``drops_settings``: containers may lose the settings that the user's files and shell lack.
    - ``reopened``: the drained hosts that may get services.
    - ``away``: the hosts that the run skips.
    - ``target``: the kept versions that the services get, without any job; None for the user's files.
    - ``one_off``: the run only prepares this container, and starts nothing.
    - ``forced``: the services that are recreated even if nothing has changed.
    - ``renewed``: each service and host whose container a first plan replaces. It passes its host name on.
    - ``stopped``: the services that get containers on a new host, and don't start.
    - ``volumes``: those of the images that this run has pulled or built already.
    - ``macs``: the `Adoption.macs` from before this run has moved the containers to other networks.
    - ``moves_tags_back``: the images' names mean the target's images again, also if we did not build them.
    - ``restored``: the services whose image of the target is pulled by its digest, since no host has it.
    - ``refetched``: the services that take a new image if no host has that of the target.
    - ``builders``: the hosts that build from now on; None keeps those that the hosts have recorded.
    - ``kept_releases``: 0 keeps the number that the hosts have.
    - ``watch``: the seconds that replace each service's `monitor`. With 0, no container gets a second look.
    - ``has_deployed_work``: the user's checkout has all that is deployed, whoever has deployed it.
    - ``inputs``: the files that the run reads there. It ``has_other_inputs`` than the current release, and
      ``lacks_env_file`` if one of that release is missing, and was not deleted.
    """

    wishes: Wishes = field(default_factory=dict)
    typed: Collection[str] = ()
    members: ListedMembers | None = None
    detours: ListedDetours | None = None
    holds: DeclinedHolds | None = None
    spreads: bool = False
    drops_settings: bool = False
    reopened: Collection[str] = ()
    away: Collection[str] = ()
    choices: Choices = field(default_factory=Choices)
    target: Target | None = None
    restore: Restore | None = None
    one_off: OneOffWish | None = None
    forced: Collection[str] = ()
    renewed: Collection[tuple[str, str]] = ()
    stopped: Collection[str] = ()
    volumes: Volumes = field(default_factory=dict)
    macs: Mapping[tuple[str, str], Mapping[str, str]] = field(default_factory=dict)
    pull: bool = False
    moves_tags_back: bool = False
    restored: Collection[str] = ()
    refetched: Collection[str] = ()
    builders: Sequence[str] | None = None
    remove_orphans: bool = False
    kept_releases: int = 0
    seconds: float = WAIT_SECONDS
    drain: float = DRAIN_SECONDS
    watch: float | None = None
    cause: Cause = field(default_factory=Cause)
    has_deployed_work: bool = False
    inputs: ProjectInputs = field(default_factory=ProjectInputs)
    has_other_inputs: bool = False
    lacks_env_file: bool = False
    who: str = ""
    time: float = 0

    def list_builders(self, last: Placement) -> list[str]:
        return list(last["builders"] if self.builders is None else self.builders)
