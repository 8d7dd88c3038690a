"""Installs the encrypted tunnel on a host, and removes it."""

from __future__ import annotations

from overweave.core.command import change_script
from overweave.core.render import script
from overweave.remote.facts.tunnel import (
    CLOSED,
    FOLDER,
    GUARD,
    INTERFACE,
    UNIT,
)
from overweave.remote.steps import (
    ClosePorts,
    InstallTunnel,
    RemoveTunnel,
)

from .files import ENABLE_UNIT
from .world import World

START = """\
systemctl reset-failed "$unit" 2> /dev/null || true
systemctl reload-or-restart "$unit" || {
  journalctl -u "$unit" -o cat -n 5 --no-pager 2> /dev/null
  exit 1
}
"""
CLOSE = """\
file=$1 guard=$2 interface=$3
shift 3
[ $# -gt 0 ] || { rm -f "$file"; exec sh "$guard" down; }
echo "$@" > "$file.new" && mv "$file.new" "$file" && exec sh "$guard" up "$interface" "$@"
"""


def install_tunnel(step: InstallTunnel, world: World) -> None:
    words = (word for file in step.files.items() for word in file)
    world.writers[step.host].do(change_script(ENABLE_UNIT + START, UNIT, *words))


def remove_tunnel(step: RemoveTunnel, world: World) -> None:
    world.writers[step.host].do(change_script(script("tunnel-remove.sh"), UNIT, FOLDER))


def close_ports(step: ClosePorts, world: World) -> None:
    world.writers[step.host].do(change_script(CLOSE, CLOSED, GUARD, INTERFACE, *step.ports))
