"""On a terminal, activities replace each other, and everything else stays."""

import shlex
import subprocess
import sys

from tests.terminals import run_on_terminal

PROGRAM = """
from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.cli.execution.progress import Progress
from overweave.core.protocols import Activity
{}
progress = Progress()
progress("", Activity("working " * 30))
for number in range(1, 51):
    progress(f"web{{number}}", "warning: its clock is late")
progress("web1", Activity("still working"))
print("a runbook's line")
progress("web2", "warning: its disk is full")
progress("", Activity("ending"))
"""


def list_rows(setting=""):
    return run_on_terminal(shlex.join((sys.executable, "-c", PROGRAM.format(setting))), {})


def test_only_warnings_and_other_output_stay_on_a_terminal():
    rows, written = list_rows()
    assert [row.rpartition(" s  ")[2] for row in rows] == [
        "web1      warning: its clock is late",
        "the same on web[2-50]",
        "a runbook's line",
        "web2      warning: its disk is full",
    ]
    assert written.endswith("ending\r\x1b[K")


def test_verbose_and_pipes_that_ask_for_steps_get_every_line(monkeypatch):
    monkeypatch.setenv("OVERWEAVE_PROGRESS", "steps")
    assert "\x1b[K" not in list_rows("VERBOSITY.set(Verbosity.VERBOSE)")[1]
    piped = subprocess.run((sys.executable, "-c", PROGRAM.format("")), capture_output=True, check=True)
    assert piped.stderr.count(b"\n") == 54


BUSY_PROGRAM = """
from overweave.cli.execution.progress import Progress
from overweave.core.protocols import STEP_DONE, CallRecord, StepStart
progress = Progress()
print("the plan")
with progress.follow_change():
    for number in range(1, {} + 1):
        progress(f"web{{number}}", StepStart("pull nginx"))
        progress(f"web{{number}}", "warning: its clock is late")
    progress.sent(CallRecord("web1", "pull nginx", 1, STEP_DONE))
    print("the verdict")
"""


def list_live_rows(hosts):
    """Return the last rows that were shown in place, after checking that none of them stays."""
    rows, written = run_on_terminal(shlex.join((sys.executable, "-c", BUSY_PROGRAM.format(hosts))), {})
    assert (rows[:2], len(rows)) == (["the plan", "the verdict"], 3)
    assert rows[2].endswith(" warning: its clock is late")
    last = [part for part in written.split("\r\x1b[K") if "pull nginx" in part][-1]
    return [" ".join(row.partition(" s  ")[2].split()) for row in last.split("\r\n")]


def test_each_host_has_a_live_line_which_other_output_erases():
    assert list_live_rows(3) == ["web1 done: pull nginx", "web2 pull nginx", "web3 pull nginx"]


def test_large_fleet_shows_the_hosts_that_are_at_work():
    assert list_live_rows(50) == [*(f"web{n} pull nginx" for n in range(2, 13)), "and 39 more hosts"]


ASKING_PROGRAM = """
from contextlib import suppress
from overweave.cli.execution.progress import Progress
from overweave.core.parallel import CancelFlag
from overweave.core.protocols import Activity
from overweave.remote.ssh.terminal import print_to_terminal, prompt_for_secret
def work_and_give_up():
    progress("web2", Activity("working"))
    raise TimeoutError
progress = Progress()
progress("", Activity("connecting"))
print_to_terminal("Welcome")
progress("", Activity("connecting"))
with suppress(TimeoutError):
    prompt_for_secret("Code: ", CancelFlag(), work_and_give_up)
progress("web2", Activity("ending"))
"""


def test_prompt_of_a_login_has_its_own_line_which_no_live_line_erases():
    command = ("setsid", "--wait", "--ctty", sys.executable, "-c", ASKING_PROGRAM)
    rows, written = run_on_terminal(shlex.join(command), {})
    assert rows == ["Welcome", "Code: "]
    assert written.endswith("ending\r\x1b[K")


FAILING_PROGRAM = """
from overweave.cli.execution.messages import describe_error
from overweave.core.errors import FleetError, Refused
failures = [Refused(f"no answer at :{40000 + n}->:53", hint="log in", host=f"web{n}") for n in range(1, 51)]
error = FleetError([*failures, Refused("no room", host="db")])
error.also.append("rolled back")
print(describe_error(error))
"""


def test_failure_that_hosts_share_is_shown_once_on_a_terminal_and_for_each_in_a_pipe():
    command = (sys.executable, "-c", FAILING_PROGRAM)
    assert run_on_terminal(shlex.join(command), {})[0] == [
        "web1: no answer at :40001->:53",
        "  -> log in",
        "the same on web[2-50]",
        "db: no room",
        "  rolled back",
    ]
    assert subprocess.run(command, capture_output=True, check=True).stdout.count(b"log in") == 50
