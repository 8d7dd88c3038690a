"""Restarts and upgrades a host's engine, and gives it images."""

from __future__ import annotations

import contextlib

from overweave.core.command import change_script
from overweave.core.errors import CommandFailed, EngineError, OverweaveError, Refused
from overweave.core.protocols import Writer, unless_gone
from overweave.remote.facts.docker_unit import UNIT
from overweave.remote.lock import do_restarting
from overweave.remote.steps import ProvideImage, RemoveImage, RestartEngine, UpgradeEngine, is_version

from .gossip import await_forgotten
from .world import World

SHOWN = 5_000_000
"""Uploads of more bytes than this show their progress."""
RESTART_SECONDS = 90
"""An engine that can't bring its overlay up delays its own start by 60 s (measured)."""
STOP = 'systemctl stop docker.socket 2>/dev/null; timeout "$2" systemctl stop "$1"'
RESTART = """\
systemctl daemon-reload && {
  systemctl reset-failed "$1" 2>/dev/null
  timeout "$2" systemctl restart "$1"
} && exit
status=$?
[ "$status" != 124 ] || echo "it was not up after $2 s"
journalctl -u "$1" -o cat -n 8 --no-pager 2>/dev/null
exit $status
"""


def restart_engine(step: RestartEngine, world: World) -> None:
    writer = world.writers[step.host]
    if step.former:
        world.progress(step.host, f"it stays down until the others have forgotten {step.former}: about 40 s")
        do_restarting(writer, change_script(STOP, UNIT, str(RESTART_SECONDS)))
        await_forgotten(step.former, step.peers, world)
    _restart(writer)


def _restart(writer: Writer) -> None:
    # reset-failed: the unit allows 3 starts in 60 s and would refuse the fourth (measured).
    try:
        do_restarting(writer, change_script(RESTART, UNIT, str(RESTART_SECONDS)))
    except CommandFailed as e:
        raise OverweaveError(
            "the engine does not start:\n" + "\n".join(f"    {line}" for line in e.output.splitlines()[-8:]),
            host=writer.host.name,
            hint="see `journalctl -u docker` on the host; `fab destroy-overlay` restores its unit",
        ) from e
    finally:
        writer.engine.hang_up()


def upgrade_engine(step: UpgradeEngine, world: World) -> None:
    writer = world.writers[step.host]
    try:
        do_restarting(writer, change_script(step.command))
    finally:
        writer.engine.hang_up()
    version = ""
    with contextlib.suppress(EngineError):
        version = str(writer.engine.version()["Version"])
    if not is_version(version, step.version):
        # Most packages restart the engine themselves; files that were installed by hand don't.
        _restart(writer)
        version = str(writer.engine.version()["Version"])
    if not is_version(version, step.version):
        raise OverweaveError(
            f"after `{step.command}` the engine is Docker {version}, not {step.version}",
            host=writer.host.name,
            hint="run the command by hand on the host to see what it does, then give one that installs "
            f"{step.version}",
        )


def provide_image(step: ProvideImage, world: World) -> None:
    engine = world.engine(step.host)
    if step.archive is not None:
        shown = 0

        def show_progress(sent: int, size: int) -> None:
            nonlocal shown
            percent = 100 * sent // max(size, 1)
            if size > SHOWN and percent // 25 > shown:
                shown = percent // 25
                world.progress(step.host, f"upload image {step.image}: {percent} % of {size / 1e6:.0f} MB")

        engine.load_image(step.image, step.archive, show_progress)
        return
    try:
        engine.pull_image(step.image)
    except EngineError as e:
        reason = e.message.removeprefix(f"pulling image {step.image}: ")
        raise Refused(
            f"image {step.image} is neither on the host nor in an archive of the inventory, and the pull "
            f"failed: {reason}",
            host=step.host,
            hint=f"run `docker save -o FILE {step.image}` on a machine that has the image, and add FILE to "
            "`images: archives:` in the inventory",
        ) from e


def remove_image(step: RemoveImage, world: World) -> None:
    unless_gone(world.engine(step.host).remove_image, step.name)
