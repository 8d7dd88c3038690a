"""Steps on a host's end of the encrypted tunnel."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import change_script
from overweave.core.frozen import frozen
from overweave.core.render import read_bundled_script
from overweave.remote.ask_systemd import ASK_SYSTEMD
from overweave.remote.facts.installed.tunnel import CLOSED_PORTS_FILE, CONFIG, FOLDER, GUARD, GUARD_UNIT, UNIT
from overweave.remote.facts.installed.tunnel_files import parse_interface_config
from overweave.remote.undo import UndoRecord, render_rewrite_files

from .base import HostStep, Removal, abbreviate_names
from .context import StepContext
from .remedy import Phase, Remedy
from .units import build_unit_install

ENABLE_GUARD = f"systemctl --quiet enable {GUARD_UNIT}\n"
TRY_GUARD = f"""\
# While docker.socket keeps starting a guard that fails, the unit's job would wait behind it for ever.
systemctl --quiet is-active docker || [ ! -e /etc/systemd/system/docker.service.requires/{GUARD_UNIT} ] ||
  sh {GUARD} up
"""
START_TUNNEL_SCRIPT = 'start_unit reload-or-restart "$unit" 300\n'
CLOSE_PORTS_SCRIPT = """\
file=$1 guard=$2
shift 2
[ $# -gt 0 ] || { rm -f "$file"; exec sh "$guard" down; }
echo "$@" > "$file.new" && mv "$file.new" "$file" && exec sh "$guard" up
"""
RELOAD_TUNNEL = f"{ASK_SYSTEMD}! ask_systemd --quiet is-active {UNIT} || systemctl reload {UNIT}\n"


@frozen
class InstallTunnel(HostStep):
    """Install and start the systemd unit of a host's WireGuard tunnel, which generates a private key if the
    host has none.

    - ``files``: the text of each file to write, by path.
    - ``previous``: the text of each file that exists now, by path; empty if the tunnel is new.
    """

    files: Mapping[str, str] = field(repr=False)
    previous: Mapping[str, str] = field(repr=False)

    def __str__(self) -> str:
        settings = parse_interface_config(self.files[CONFIG])
        at = f" at {settings.address.ip}, UDP {settings.port}" if settings else ""
        if self.files == self.previous:
            return f"start the encrypted tunnel{at} again"
        return f"{'change' if self.previous else 'install'} the encrypted tunnel{at}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.TUNNELS, self.host)

    def run(self, context: StepContext) -> None:
        """Write the WireGuard tunnel's files, start its unit, and enable the unit whose firewall rules keep
        traffic inside the tunnel."""
        start = TRY_GUARD + START_TUNNEL_SCRIPT + ENABLE_GUARD
        context.do(self.host, build_unit_install(UNIT, self.files, start=start))

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores the tunnel's previous interface settings, or removes the
        tunnel if it is new."""
        if not self.previous:
            remove = (
                f"sh -s {shlex.join((UNIT, FOLDER))} <<'END'\n"
                f"{read_bundled_script('remote/steps/tunnel-remove.sh')}END\n"
            )
            return UndoRecord("last", remove)
        # An engine that restarts needs the tunnel as it was. Its scripts stay: those of an earlier
        # version would not know the guard that these have written.
        settings = {path: text for path, text in self.previous.items() if path == CONFIG}
        return UndoRecord("service", render_rewrite_files(settings) + RELOAD_TUNNEL)


@frozen
class RemoveTunnel(Removal):
    """Remove a host's WireGuard tunnel, with its systemd unit and its keys."""

    def __str__(self) -> str:
        return "remove the encrypted tunnel"

    def run(self, context: StepContext) -> None:
        context.do(
            self.host, change_script(read_bundled_script("remote/steps/tunnel-remove.sh"), UNIT, FOLDER)
        )


@frozen
class ClosePorts(HostStep):
    """Make a host accept traffic to some ports only from the WireGuard tunnel.

    - ``ports``: the ports to restrict, such as ``udp/4789``; empty to lift the restriction.
    - ``previous``: the ports that are restricted now.
    """

    ports: tuple[str, ...]
    previous: tuple[str, ...] = ()

    def __str__(self) -> str:
        if not self.ports:
            return "accept the overlay's ports outside of the tunnel again"
        return (
            f"accept {abbreviate_names(tuple(port.replace('/', ' ') for port in self.ports))} only "
            "from the tunnel"
        )

    def run(self, context: StepContext) -> None:
        """Restrict the ports to traffic from the WireGuard tunnel, or lift the restriction if there are no
        ports."""
        context.do(self.host, change_script(CLOSE_PORTS_SCRIPT, CLOSED_PORTS_FILE, GUARD, *self.ports))

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores the previous list of tunnel-only ports, or lifts the
        restriction if there was none."""
        if self.previous:
            return UndoRecord(
                "last", render_rewrite_files({CLOSED_PORTS_FILE: " ".join(self.previous)}) + RELOAD_TUNNEL
            )
        return UndoRecord(
            "last", f"[ ! -e {GUARD} ] || sh {GUARD} down\nrm -f {CLOSED_PORTS_FILE}\n" + RELOAD_TUNNEL
        )
