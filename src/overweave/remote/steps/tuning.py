"""The step that changes settings of a host's interface."""

from __future__ import annotations

from overweave.core.command import change_script
from overweave.core.frozen import frozen

from .context import StepContext
from .files import InstallUnit

START = """\
since=$(date +%s)
systemctl start "$1" 2> /dev/null && exit
journalctl -t "$1" --since "@$since" -o cat -n 4 --no-pager | uniq
exit 1
"""


@frozen
class TuneLink(InstallUnit):
    """Install a unit that runs ``command``, and start it. When it stops, it restores the former settings, so
    whatever removes a unit also rolls this step back."""

    command: str = ""

    def __str__(self) -> str:
        return f"run `{self.command}`, now and at each boot ({self.unit})"

    def run(self, world: StepContext) -> None:
        super().run(world)
        world.do(self.host, change_script(START, self.unit))
