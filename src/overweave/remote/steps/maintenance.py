"""The steps that patch and reboot a host."""

from __future__ import annotations

from dataclasses import field

from overweave.core.command import change_script, query_script
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity
from overweave.remote.ask_systemd import ASK_SYSTEMD

from .base import HostStep, no_undo
from .context import StepContext

REBOOT_MARK = "/run/overweave-reboot"
"""A file that does not outlast a reboot."""
_REBOOT_SCRIPT = (
    ': > "$1" && systemd-run --quiet --on-active=3 --timer-property=AccuracySec=1 systemctl reboot'
)
POLL_SECONDS = 2
SHOWN_LINES = 15
PATCH_UNIT = "overweave-patch"
PATCH_FOLDER = "/run/overweave-patch"
PATCH_LOG = "/var/log/overweave-patch.log"
_START_PATCH = f"""\
{ASK_SYSTEMD}unit=$1 folder=$2 log=$3
! ask_systemd --quiet is-active "$unit" || {{ echo "an earlier command is still at work: see $log"; exit 1; }}
umask 077
rm -rf "$folder" "$log" && mkdir "$folder" && cat > "$folder/command" && : > "$log" || exit
printf 'sh %s/command > %s 2>&1; echo $? > %s/status\\n' "$folder" "$log" "$folder" > "$folder/run"
systemd-run --quiet --collect --unit="$unit" --property=KillMode=process --property=RefuseManualStop=yes \\
  --setenv=DEBIAN_FRONTEND=noninteractive --setenv=NEEDRESTART_SUSPEND=1 --setenv=HOME=/root sh "$folder/run"
"""
"""Runs the command as a unit, because a package manager must not end with our connection. needrestart would
restart that unit, and so run the command twice. The variable keeps it out, as the reboot does its work. The
unit also refuses a restart, since sudo drops the variable."""
_READ_PATCH = """\
state=$(systemctl show -p ActiveState --value "$1" 2> /dev/null)
if [ -s "$2/status" ]; then
  cat "$2/status"
else
  case $state in inactive | failed) echo "no exit code" ;; *) echo ;; esac
fi
tail -n "$4" "$3" | tail -c 8000
"""
"""Prints the exit code, or an empty line while there may still come one, and then the end of the log. No
state is no end: the command may have made systemd execute itself anew."""


@frozen
class RunPatchCommand(HostStep):
    """Run the user's shell command as root, and show its last line meanwhile. The command may hold a secret,
    so the step's line, which goes into the audit log, leaves it out."""

    command: str = field(repr=False)
    undo = no_undo("only the user knows what the command does")
    is_announced = True

    def __str__(self) -> str:
        return "run the command as root"

    def run(self, context: StepContext) -> None:
        places = (PATCH_UNIT, PATCH_FOLDER, PATCH_LOG)
        context.do(self.host, change_script(_START_PATCH, *places, stdin=f"{self.command}\n".encode()))
        status = shown = ""
        while not status:
            context.clock.pause(POLL_SECONDS)
            (answer,) = context.writers[self.host].ask(query_script(_READ_PATCH, *places, str(SHOWN_LINES)))
            status, *lines = answer.stdout.splitlines() or [""]
            if lines and lines[-1] != shown:
                context.progress(self.host, Activity(shown := lines[-1]))
        context.do(self.host, change_script('rm -rf "$1"', PATCH_FOLDER))
        if status != "0":
            details = "".join(f"\n    {to_safe_line(line)}" for line in lines)
            raise OverweaveError(
                f"the command has ended with {to_safe_line(status)}{details and ':'}{details}",
                host=self.host,
                hint=f"{PATCH_LOG} there has its output. The host is drained, and was not rebooted",
            )


@frozen
class RebootHost(HostStep):
    """Have a host reboot after three seconds, so that the run can still end its work there."""

    undo = no_undo("a reboot can't be taken back")
    is_announced = True

    def __str__(self) -> str:
        return "reboot"

    def run(self, context: StepContext) -> None:
        context.do(self.host, change_script(_REBOOT_SCRIPT, REBOOT_MARK))
