"""Changes settings of a host's interface."""

from __future__ import annotations

from overweave.core.command import change_script
from overweave.remote.steps import TuneLink

from .files import change_files
from .world import World

START = """\
since=$(date +%s)
systemctl start "$1" 2> /dev/null && exit
journalctl -t "$1" --since "@$since" -o cat -n 4 --no-pager | uniq
exit 1
"""


def tune_link(step: TuneLink, world: World) -> None:
    change_files(step, world)
    world.writers[step.host].do(change_script(START, step.unit))
