"""Steps on a host's engine and its images."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
from collections.abc import Mapping
from dataclasses import field
from ipaddress import IPv4Address

from overweave.core.command import change_script
from overweave.core.errors import CommandFailed, EngineError, OverweaveError, Refused
from overweave.core.frozen import frozen
from overweave.core.model import OWN_IMAGE, ImageArchive
from overweave.core.protocols import Activity, Writer, call_ignoring_404
from overweave.core.render import read_bundled_script
from overweave.remote.facts.docker.docker_unit import UNIT
from overweave.remote.gossip.exchange import fetch_gossip_view
from overweave.remote.restart_lock import run_with_restart_lock
from overweave.remote.undo import UndoRecord

from .base import HostStep, Removal, make_start_error, no_undo
from .context import StepContext
from .gossip import GOSSIP_SECONDS
from .remedy import Phase, Remedy
from .unit_start import START_UNIT

MIN_PROGRESS_BYTES = 5_000_000
"""Uploads of more bytes than this show their progress."""
RESTART_SECONDS = 90
"""An engine that can't bring its overlay up delays its own start by 60 s (measured)."""
STOP_SCRIPT = 'systemctl stop docker.socket 2>/dev/null; timeout "$2" systemctl stop "$1"'
RESTART_SCRIPT = f'{START_UNIT}systemctl daemon-reload && start_unit restart "$1" "$2"'
_REMOVE_IMAGE = """\
# An engine goes on with an upload that was broken off when all of it had arrived.
n=0
until docker image inspect {0} > /dev/null 2>&1; do
  n=$((n + 1))
  [ "$n" -le 10 ] || exit 0
  sleep 0.2
done
docker rmi {0} > /dev/null
"""


@frozen
class RestartEngine(HostStep):
    """Reload systemd and restart the Docker engine.

    - ``stops``: the running containers that stop with the engine and start again afterwards.
    - ``same``: whether the engine's configuration stays the same, so that a rollback only has to start the
      containers.
    - ``deletes``: the containers that are deleted when they stop, and so do not start again.
    - ``former``: the engine's old gossip address if it gets a new one; otherwise "". If set, the engine stays
      down until the other engines have forgotten that address.
    - ``peers``: the addresses of those other engines, by host.
    """

    stops: tuple[str, ...] = ()
    same: bool = False
    deletes: tuple[str, ...] = ()
    former: str = ""
    peers: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)

    def __str__(self) -> str:
        return "restart the engine" + _describe_container_impact(self.stops, self.deletes)

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.ENGINES, self.host, interrupts=True)

    @property
    def restarts(self) -> tuple[str, ...]:
        """What this step takes down for a moment: the engine, and the containers that stop with it."""
        return ("engine", *self.stops)

    def run(self, context: StepContext) -> None:
        """Restart Docker. If its gossip address changes, keep it stopped until the other engines have
        forgotten the old address."""
        writer = context.writers[self.host]
        if self.former:
            context.progress(
                self.host, f"it stays down until the others have forgotten {self.former}: about 40 s"
            )
            run_with_restart_lock(writer, change_script(STOP_SCRIPT, UNIT, str(RESTART_SECONDS)))
            _await_gossip_expiry(self.former, self.peers, context)
        _restart_engine(writer)

    def undo(self) -> UndoRecord:
        """Return the rollback script that starts the stopped containers again, after another engine restart
        if the configuration changed."""
        start = f'sh "${{0%/*}}/take-back" start {shlex.join(self.stops)}\n' if self.stops else "true\n"
        return UndoRecord("engine" if self.same else "restart", start)


@frozen
class UpgradeEngine(HostStep):
    """Upgrade Docker with the operator's shell ``command``, and restart the engine if the command did not.

    - ``version``: the full version, or its leading parts, that the engine must report afterwards.
    - ``stops``: the containers that stop with the engine and start again.
    - ``deletes``: the containers that Docker deletes when they stop.
    """

    command: str
    version: str
    stops: tuple[str, ...] = ()
    deletes: tuple[str, ...] = ()

    def __str__(self) -> str:
        containers = _describe_container_impact(self.stops, self.deletes)
        return f"upgrade the engine to {self.version} with `{self.command}`{containers}"

    @property
    def restarts(self) -> tuple[str, ...]:
        """What this step takes down for a moment: the engine, and the containers that stop with it."""
        return ("engine", *self.stops)

    def run(self, context: StepContext) -> None:
        """Run the upgrade command, restart Docker if needed, and raise unless it then has the wanted
        version."""
        writer = context.writers[self.host]
        try:
            run_with_restart_lock(writer, change_script(self.command))
        finally:
            writer.engine.hang_up()
        version = ""
        with contextlib.suppress(EngineError):
            version = str(writer.engine.version()["Version"])
        if not matches_version(version, self.version):
            # Most packages restart the engine themselves; files that were installed by hand don't.
            _restart_engine(writer)
            version = str(writer.engine.version()["Version"])
        if not matches_version(version, self.version):
            raise OverweaveError(
                f"after `{self.command}` the engine is Docker {version}, not {self.version}",
                host=writer.host.name,
                hint="run the command by hand on the host to see what it does, then give one that installs "
                f"{self.version}",
            )

    undo = no_undo("only the operator knows what undoes their own command")


@frozen
class ProvideImage(HostStep):
    """Put a container image on a host by uploading, pulling or building it.

    - ``archive``: the archive to upload. If None, the image is pulled, or built on the host if it is
      Overweave's `OWN_IMAGE`.
    - ``otherwise``: advice for a failed pull, which says what the user can do so that the image is not
      needed.
    """

    image: str
    archive: ImageArchive | None = None
    otherwise: str = ""
    affects = ()

    def __str__(self) -> str:
        return f"{'upload' if self.archive else 'pull' if self.pulls else 'make'} image {self.image}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.IMAGES, (self.host, self.image))

    @property
    def is_announced(self) -> bool:
        return self.pulls or self.archive is not None

    @property
    def pulls(self) -> bool:
        """Whether the image is pulled from a registry, instead of uploaded or built on the host."""
        return self.archive is None and self.image != OWN_IMAGE

    def run(self, context: StepContext) -> None:
        """Upload, pull or build the image, and show the progress of large uploads."""
        if self.archive is None:
            return self._pull_image(context) if self.pulls else self._build_image(context)
        reported_quarters = 0

        def show_progress(sent: int, size: int) -> None:
            nonlocal reported_quarters
            percent = 100 * sent // max(size, 1)
            if size > MIN_PROGRESS_BYTES and percent // 25 > reported_quarters:
                reported_quarters = percent // 25
                context.progress(
                    self.host, Activity(f"upload image {self.image}: {percent} % of {size / 1e6:.0f} MB")
                )

        return context.engine(self.host).load_image(self.image, self.archive, show_progress)

    def _pull_image(self, context: StepContext) -> None:
        try:
            context.engine(self.host).pull_image(self.image)
        except EngineError as e:
            message, hint = self.unavailable(e)
            raise Refused(message, host=self.host, hint=hint) from e

    def unavailable(self, error: EngineError) -> tuple[str, str]:
        """Return the error message and the advice to show when the image can't be pulled."""
        reason = error.message.removeprefix(f"pulling image {self.image}: ")
        entry = json.dumps({self.image: "FILE"})
        archive = (
            f"run `docker save -o FILE {self.image}` on a machine that has the image, and add "
            f"`images: {{archives: {entry}}}` to the inventory (`overweave init` writes one)"
        )
        return (
            f"image {self.image} is neither on the host nor in an archive of the inventory, and can't be "
            f"pulled: {reason}",
            "; or ".join(filter(None, (self.otherwise, archive))),
        )

    def _build_image(self, context: StepContext) -> None:
        try:
            context.do(
                self.host, change_script(read_bundled_script("remote/steps/make-image.sh"), self.image)
            )
        except CommandFailed as e:
            hint = "fix the cause, or name a busybox image under `images: probe:` in the inventory"
            raise CommandFailed(str(self), e.status, e.output, host=self.host, hint=hint) from e

    def undo(self) -> UndoRecord | None:
        """Return the rollback script that removes the image again."""
        return UndoRecord("engine", _REMOVE_IMAGE.format(shlex.quote(self.image)))


@frozen
class RemoveImage(Removal):
    """A plan step that removes a Docker image from a host, if the image exists."""

    name: str

    def __str__(self) -> str:
        return f"remove image {self.name}"

    def run(self, context: StepContext) -> None:
        call_ignoring_404(context.engine(self.host).remove_image, self.name)


def _describe_container_impact(stops: tuple[str, ...], deletes: tuple[str, ...]) -> str:
    """Return the end of a plan's line that names the containers that an engine restart restarts or
    deletes."""
    restarted = [name for name in stops if name not in deletes]
    text = f", which also restarts {', '.join(restarted)}" if restarted else ""
    return text + (f"; this deletes {', '.join(deletes)}" if deletes else "")


def matches_version(version: str, wanted: str) -> bool:
    """Whether an engine has the wanted version, whose end may be left out: 20.10.24 stands for
    20.10.24+dfsg1, but 20.10.2 does not."""
    return re.match(rf"{re.escape(wanted)}(?!\d)", version) is not None


def _restart_engine(writer: Writer) -> None:
    # reset-failed: the unit allows 3 starts in 60 s and would refuse the fourth (measured).
    try:
        run_with_restart_lock(writer, change_script(RESTART_SCRIPT, UNIT, str(RESTART_SECONDS)))
    except CommandFailed as e:
        hint = "see `journalctl -u docker` on the host; `overweave destroy-overlay` restores its unit"
        raise make_start_error("the engine", e, writer.host.name, hint) from e
    finally:
        writer.engine.hang_up()


def _await_gossip_expiry(address: str, peers: Mapping[str, str], context: StepContext) -> None:
    """Wait until none of the ``peers`` lists a gossip member at an engine's old ``address``.

    Until then they refuse the engine's name at a new address ("Conflicting address"), and an engine that is
    refused leaves the gossip for good.
    """

    def is_forgotten_by_all() -> bool:
        """Return whether no peer's gossip still lists a member at the old address."""
        views = context.each(peers, lambda name: fetch_gossip_view(context.writers[name], peers[name]))
        return not any(
            peer_view and peer_view.find_member(IPv4Address(address)) for peer_view in views.values()
        )

    # Each drops members that are dead for 30 s, when it has probed all others, one a second.
    seconds = 2 * GOSSIP_SECONDS + len(peers)
    timeout_message, hint = f"the other engines forget {address}", "does another engine run at that address?"
    context.wait(is_forgotten_by_all, seconds, timeout_message, hint=hint, interval=1.0)
