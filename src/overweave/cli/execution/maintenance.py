"""The steps of the runbook that patches hosts, apart from its tasks and the reboot."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterator
from dataclasses import replace
from shlex import quote

from overweave.cli.commands.check import check
from overweave.core.command import change_script, query_script
from overweave.core.errors import Interrupted, OverweaveError, Refused
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity
from overweave.core.wording import split_comma_list
from overweave.overlay.check.run import run_check
from overweave.projects.change.answers import find_host_name
from overweave.projects.check.placements import check_placements
from overweave.projects.survey.facts import survey_drains
from overweave.remote.ask_systemd import ASK_SYSTEMD

from .executor import FleetContext
from .options import CHANGING, CHECKING_NETWORK, HOSTS
from .runner import find_fleet_host, start_run
from .session import confirm

ALL_HOSTS = "all"
HEALTH_SECONDS, POLL_SECONDS, SHOWN_LINES = 180, 2, 15
PATCH_UNIT, PATCH_FOLDER, PATCH_LOG = (
    "overweave-patch",
    "/run/overweave-patch",
    "/var/log/overweave-patch.log",
)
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


def list_hosts(c: FleetContext, words: str, inventory: str | None = None) -> list[str]:
    """Return the names of the hosts in a list with commas, or of all. Raises `UsageError`."""
    fleet, host = find_fleet_host(c, replace(HOSTS, inventory=inventory), words)
    if words == ALL_HOSTS and not host:
        return list(fleet.names)
    return list(dict.fromkeys(find_host_name("", word, fleet) for word in split_comma_list(words) or [words]))


def require_undrained(c: FleetContext, hosts: Collection[str], inventory: str | None = None) -> None:
    """Raise `Refused` if one of some hosts is drained. It may be meant to stay so."""
    with start_run(c, replace(HOSTS, inventory=inventory)) as run:
        for host in (host for host in survey_drains(run.session) if host in hosts):
            raise Refused(
                "it is drained, and its turn would end that",
                host=host,
                hint=f"leave it out, or go on with `--from-step {quote(f'drain:{host}')}`",
            )


def patch_host(
    c: FleetContext, host: str, command: str, inventory: str | None = None, *, yes: bool = False
) -> None:
    """Run a shell command as root on a host, and show its last line meanwhile. Raises if it fails."""
    with start_run(c, replace(CHANGING, task=c.task_name, inventory=inventory)) as run:
        confirm(f"This runs `{command}` as root on {host}.", yes=yes)
        connection, places = run.session.hosts[host], (PATCH_UNIT, PATCH_FOLDER, PATCH_LOG)
        connection.do(change_script(_START_PATCH, *places, stdin=f"{command}\n".encode()))
        status, shown = "", ""
        while not status:
            run.session.clock.pause(POLL_SECONDS)
            (answer,) = connection.ask(query_script(_READ_PATCH, *places, str(SHOWN_LINES)))
            status, *lines = answer.stdout.splitlines() or [""]
            if lines and lines[-1] != shown:
                run.progress(host, Activity(shown := lines[-1]))
        connection.do(change_script('rm -rf "$1"', PATCH_FOLDER))
        if status != "0":
            details = "".join(f"\n    {to_safe_line(line)}" for line in lines)
            raise OverweaveError(
                f"the command has ended with {to_safe_line(status)}{details and ':'}{details}",
                host=host,
                hint=f"{PATCH_LOG} there has its output. The host is drained, and was not rebooted",
            )


def await_health(c: FleetContext, inventory: str | None = None) -> None:
    """Wait until `check` passes, as it does some time after a reboot. If it does not, it ends the runbook."""
    deadline = time.monotonic() + HEALTH_SECONDS
    while time.monotonic() < deadline:
        with (
            _ignore_failure(),
            start_run(c, replace(CHECKING_NETWORK, task=c.task_name, inventory=inventory)) as run,
        ):
            verdict = run.gather(run_check, run.gather(check_placements))
            if verdict.healthy:
                return
            run.progress("", Activity(f"waiting until the fleet is healthy: {verdict.summary}"))
        time.sleep(POLL_SECONDS)
    check(c, inventory=inventory)


@contextlib.contextmanager
def _ignore_failure() -> Iterator[None]:
    try:
        yield
    except Interrupted:
        raise
    except OverweaveError:
        pass  # The last check reports it.
