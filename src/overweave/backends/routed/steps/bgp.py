"""Steps on the BIRD that announces a host's slice."""

from __future__ import annotations

from dataclasses import field

from overweave.agent.model.routed_bgp import BGP_PORT, filter_same_family
from overweave.backends.routed.facts import bgp, routed
from overweave.backends.routed.facts.bgp import CONFIG, PACKAGES, UNIT, UNIT_FILE
from overweave.core.command import Change, Secret, change_script
from overweave.core.errors import CommandFailed
from overweave.core.frozen import frozen
from overweave.core.render import render_template
from overweave.remote.facts.base.question import ask_all
from overweave.remote.steps.base import Removal, abbreviate_names
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.packages import InstallPackages, RemovePackages
from overweave.remote.steps.remedy import Phase, Remedy
from overweave.remote.steps.units import (
    StdinFile,
    add_temporary_paths,
    build_unit_install,
    make_unit_restore_record,
    render_unit_removal,
)
from overweave.remote.undo import UndoRecord, plan_file_backups

BGP_TIMEOUT_SECONDS = 30
SESSION_HINT = (
    f"the router needs this host as a neighbour, with the same AS numbers and password, and TCP {BGP_PORT} "
    f"must pass; `journalctl -u {bgp.NAME}` shows what BIRD says"
)
FILES = (CONFIG, UNIT_FILE)
_REMOVE_SCRIPT = render_unit_removal(UNIT, routed.BGP_FOLDER, add_temporary_paths(FILES))


def render_bgp_unit() -> str:
    """Return the text of the systemd unit that runs Overweave's BIRD routing daemon."""
    paths = {"config": CONFIG, "folder": bgp.RUN_FOLDER, "socket": bgp.SOCKET}
    return render_template("backends/routed/steps/bgp.service.j2", name=bgp.NAME, agent=routed.UNIT, **paths)


@frozen
class InstallBird(InstallPackages):
    """Install BIRD's packages, and disable the distribution's own BIRD service."""

    listed_in = PACKAGES

    def run(self, context: StepContext) -> None:
        """Install the BIRD routing daemon, then stop and disable the distribution's bird.service."""
        try:
            super().run(context)
        except CommandFailed as e:
            if self.manager in ("dnf", "yum"):
                e.hint = (
                    "RHEL and its relatives have BIRD in EPEL: enable that. Amazon Linux 2023 has no EPEL: "
                    "build BIRD 2 there, and put `bird` and `birdc` into /usr/local/sbin"
                )
            raise
        # Debian's package has started a BIRD of its own, which has no peers.
        context.do(
            self.host, change_script("systemctl --quiet disable --now bird.service 2> /dev/null; true")
        )


@frozen
class RemoveBird(RemovePackages):
    """Uninstall the BIRD packages that `InstallBird` installed, unless other packages now depend on them."""

    listed_in = PACKAGES


@frozen
class RunBgp(FileStep):
    """Start or reload the BIRD daemon that announces a host's container subnets, and wait for a BGP session
    in each IP family of the routers.

    Sessions whose settings stay the same are not interrupted.

    - ``config``: the text of BIRD's configuration.
    - ``slices``: the container subnets to announce.
    - ``routers``: the routers to which they are announced.
    - ``there``: whether the host already has Overweave's BIRD service.
    """

    config: Secret = field(repr=False)
    slices: tuple[str, ...]
    routers: tuple[str, ...]
    there: bool = False

    def __str__(self) -> str:
        what = f"announce {' and '.join(self.slices)} to {abbreviate_names(self.routers)}"
        return f"{'update' if self.there else 'install'} {UNIT}: {what}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.AGENTS, self.host, once=True)

    def change(self) -> Change:
        """Return the command that writes BIRD's configuration and unit, and reloads or starts it."""
        return build_unit_install(
            UNIT,
            {UNIT_FILE: render_bgp_unit()},
            start=f"start_unit reload-or-restart {UNIT} {BGP_TIMEOUT_SECONDS}",
            stdin_file=StdinFile(CONFIG, self.config, mode="600"),
        )

    def run(self, context: StepContext) -> None:
        """Apply BIRD's configuration, and wait until each IP family has an established BGP session."""

        def describe_missing_sessions() -> str:
            """Name the routers of each IP family that has no BGP session at all; "" if every family has
            one."""
            down = bgp.find_down_sessions(
                ask_all(context.writers[self.host], bgp.sessions_question)[bgp.sessions_question],
                self.routers,
            )
            lost = [
                f"{router} ({reason})"
                for router, reason in down.items()
                if down.keys() >= {*filter_same_family(self.routers, router)}
            ]
            return (
                f"no BGP session with {abbreviate_names(lost)} within {BGP_TIMEOUT_SECONDS} s" if lost else ""
            )

        super().run(context)
        context.wait_out(
            describe_missing_sessions, BGP_TIMEOUT_SECONDS, SESSION_HINT, interval=0.2, longest=1
        )

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores BIRD's previous files, or removes the service if it is
        new."""
        if not self.there:
            return UndoRecord("file", _REMOVE_SCRIPT)
        return make_unit_restore_record(UNIT, FILES, "reload-or-restart")

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        """Return the command that backs up BIRD's files, and the script that later deletes the backups; None
        on a first installation."""
        return plan_file_backups(FILES) if self.there else None


@frozen
class RemoveBgp(Removal, FileStep):
    """Stop Overweave's BIRD and remove its files, so that the routers drop their routes to the host's
    container subnet."""

    def __str__(self) -> str:
        return f"remove {UNIT}, so that the routers forget the slice"

    def change(self) -> Change:
        """Return the command that stops BIRD and deletes its unit and configuration."""
        return change_script(_REMOVE_SCRIPT)
