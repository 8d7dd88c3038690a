"""Installs the encrypted tunnel on a host, and removes it."""

from __future__ import annotations

from overweave.core.command import change_script
from overweave.core.render import script
from overweave.remote.facts.tunnel import (
    CLOSED,
    FOLDER,
    GUARD,
    GUARD_UNIT,
    UNIT,
)
from overweave.remote.steps import (
    ClosePorts,
    InstallTunnel,
    RemoveTunnel,
)

from .files import ENABLE_UNIT
from .world import World

ENABLE_GUARD = f"systemctl --quiet enable {GUARD_UNIT}\n"
TRY_GUARD = f"""\
# While docker.socket keeps starting a guard that fails, the unit's job would wait behind it for ever.
systemctl --quiet is-active docker || [ ! -e /etc/systemd/system/docker.service.requires/{GUARD_UNIT} ] ||
  sh {GUARD} up
"""
START = """\
systemctl reset-failed "$unit" 2> /dev/null || true
since=$(date +%s)
said=$(systemctl reload-or-restart "$unit" 2>&1) || {
  # An error shows the last lines only, and those of systemd would push out the script's own.
  journalctl --sync 2> /dev/null || true
  journalctl -q -t "${unit%.service}" --since "@$since" -o cat --no-pager 2> /dev/null | grep . ||
    echo "$said"
  exit 1
}
"""
CLOSE = """\
file=$1 guard=$2
shift 2
[ $# -gt 0 ] || { rm -f "$file"; exec sh "$guard" down; }
echo "$@" > "$file.new" && mv "$file.new" "$file" && exec sh "$guard" up
"""


def install_tunnel(step: InstallTunnel, world: World) -> None:
    words = (word for file in step.files.items() for word in file)
    world.writers[step.host].do(change_script(ENABLE_UNIT + TRY_GUARD + START + ENABLE_GUARD, UNIT, *words))


def remove_tunnel(step: RemoveTunnel, world: World) -> None:
    world.writers[step.host].do(change_script(script("tunnel-remove.sh"), UNIT, FOLDER))


def close_ports(step: ClosePorts, world: World) -> None:
    world.writers[step.host].do(change_script(CLOSE, CLOSED, GUARD, *step.ports))
