"""Steps on the BIRD that announces a host's slice."""

from __future__ import annotations

from dataclasses import field

from overweave.agent.routed_bgp import BGP_PORT, of_family
from overweave.core.command import Change, Secret, change_script
from overweave.core.errors import CommandFailed
from overweave.core.frozen import frozen
from overweave.core.render import render
from overweave.remote.facts import bgp, routed
from overweave.remote.facts.bgp import CONFIG, PACKAGES, UNIT, UNIT_FILE
from overweave.remote.facts.question import ask_all
from overweave.remote.undo import UndoRecord, files_aside, files_back

from .base import Removal, some
from .context import StepContext
from .files import ENABLE_UNIT, REMOVE_UNIT, FileStep, write_file
from .packages import InstallPackages, RemovePackages
from .unit_start import START_UNIT

SECONDS = 30
SESSION_HINT = (
    f"the router needs this host as a neighbour, with the same AS numbers and password, and TCP {BGP_PORT} "
    f"must pass; `journalctl -u {bgp.NAME}` shows what BIRD says"
)
FILES = (CONFIG, UNIT_FILE)
_REMOVE = (
    f"set -- {UNIT} {routed.BGP_FOLDER} {' '.join(f'{path} {path}.new' for path in FILES)}\n{REMOVE_UNIT}"
)


def unit_text() -> str:
    paths = {"config": CONFIG, "folder": bgp.RUN_FOLDER, "socket": bgp.SOCKET}
    return render("bgp.service.j2", name=bgp.NAME, agent=routed.UNIT, **paths)


@frozen
class InstallBird(InstallPackages):
    listed_in = PACKAGES

    def run(self, context: StepContext) -> None:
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
    listed_in = PACKAGES


@frozen
class RunBgp(FileStep):
    """Give BIRD its ``config``, and wait for a session in each family of the ``routers``. Sessions whose
    settings stay the same go on. ``there``: the host has our BIRD already."""

    config: Secret = field(repr=False)
    slices: tuple[str, ...]
    routers: tuple[str, ...]
    there: bool = False

    def __str__(self) -> str:
        what = f"announce {' and '.join(self.slices)} to {some(self.routers)}"
        return f"{'update' if self.there else 'install'} {UNIT}: {what}"

    def change(self) -> Change:
        start = f"shift 3\n{ENABLE_UNIT}{START_UNIT}start_unit reload-or-restart {UNIT} {SECONDS}"
        return write_file(CONFIG, self.config, UNIT, UNIT_FILE, unit_text(), mode="600", then=start)

    def run(self, context: StepContext) -> None:
        def problem() -> str:
            down = bgp.down(ask_all(context.writers[self.host], bgp.sessions)[bgp.sessions], self.routers)
            lost = [
                f"{to} ({why})" for to, why in down.items() if down.keys() >= {*of_family(self.routers, to)}
            ]
            return f"no BGP session with {some(lost)} within {SECONDS} s" * bool(lost)

        super().run(context)
        context.wait_out(problem, SECONDS, SESSION_HINT, interval=0.2, longest=1)

    def undo(self) -> UndoRecord:
        if not self.there:
            return UndoRecord("file", _REMOVE)
        return UndoRecord("service", f"{files_back(FILES)}systemctl --no-block reload-or-restart {UNIT}\n")

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        return files_aside(FILES) if self.there else None


@frozen
class RemoveBgp(Removal, FileStep):
    def __str__(self) -> str:
        return f"remove {UNIT}, so that the routers forget the slice"

    def change(self) -> Change:
        return change_script(_REMOVE)
