"""What the script finds in the journal of an engine that has died, and what helps then."""

from __future__ import annotations

import os
import subprocess
from dataclasses import replace

import pytest
from tests.unit.overlay.doctor.swarmed import SwarmOverlay

from overweave.core.findings import Severity
from overweave.overlay import dead_engine
from overweave.remote.facts.engine import DaemonJson
from overweave.remote.facts.engine_death import QUERY, Death, parse_death

START = "Starting docker.service - Docker Application Container Engine...\n"
UP = 'time="2026-12-25T23:42:06Z" level=info msg="Daemon has completed initialization"\n'
END = "docker.service: Main process exited, code=exited, status=2/INVALIDARGUMENT\n"
KILLED = "docker.service: Main process exited, code=killed, status=9/KILL\n"
STOPPED = "docker.service: Deactivated successfully.\n"
RAFT = "tocommit(46) is out of range [lastIndex(20)]. Was the raft log corrupted, truncated, or lost?"
STACK = "goroutine 370 [running]:\ngo.etcd.io/etcd/raft.(*node).run(0x3d25)\n\tnode.go:356 +0xa25\n" * 500
PANIC = (
    f'time="2026-12-25T23:38:40Z" level=panic msg="{RAFT}" module=raft\npanic: (*logrus.Entry) 0x3d\n{STACK}'
)
FATAL, FLAG = "fatal error: concurrent map writes", "unknown flag: --x"
FAILED, ACTIVE = "ActiveState=failed NRestarts=3", "ActiveState=active NRestarts=1"
AGAIN, BY_HAND = "ActiveState=activating NRestarts=2", "ActiveState=activating NRestarts=0"
CASES = {
    "a loop": (AGAIN, (START + PANIC + END) * 2 + START, Death(f"panic: {RAFT}", loops=True)),
    "started by hand after it": (BY_HAND, (START + PANIC + END) * 2 + START, Death(f"panic: {RAFT}")),
    "the first time": (AGAIN, f"{START}{UP}{FATAL}\n{STACK}{END}{START}", Death(FATAL)),
    "before systemd knows": (ACTIVE, f"{START}{UP}{FATAL}\n", Death(FATAL)),
    "last words": (FAILED, f"{START}{FLAG}\nSee 'dockerd --help'.\n{END}", Death(FLAG)),
    "up again": (ACTIVE, START + PANIC + END + START + UP, Death()),
    "stopped since": ("ActiveState=inactive", START + PANIC + END + START + STOPPED, Death()),
    "killed": (FAILED, f"{START}a warning\n{KILLED}", Death()),
    "no journal": (FAILED, "", Death()),
}


@pytest.mark.parametrize(("state", "journal", "expected"), CASES.values(), ids=CASES)
def test_the_line_with_which_the_last_process_ended(tmp_path, state, journal, expected):
    for program, output in {"systemctl": state.replace(" ", "\n") + "\n", "journalctl": journal}.items():
        (tmp_path / f"{program}.out").write_text(output)
        (tmp_path / program).write_text('#!/bin/sh\ncat "$0.out"\n')
        (tmp_path / program).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    assert parse_death(subprocess.check_output(QUERY.words, env=environment, text=True)) == expected


def died_with(line):
    overlay = SwarmOverlay()
    overlay.site.boxes["host3"].running = False
    facts = overlay.site.facts()
    host = facts.hosts["host3"]
    settings = DaemonJson({"data-root": "/srv/docker"})
    host = replace(host, engine=replace(host.engine, last_words=line), daemon_json=settings)
    return replace(facts, hosts={**facts.hosts, "host3": host})


def test_a_raft_log_is_given_up_only_if_the_others_have_a_leader():
    facts = died_with(f"panic: {RAFT}")
    (finding,) = dead_engine.findings(facts)
    assert (finding.check, finding.host, finding.severity) == ("engine.died", "host3", Severity.ERROR)
    assert "mv /srv/docker/swarm " in finding.fix
    assert dead_engine.remedy(replace(facts, swarm=None), "host3").startswith("keep its raft log")


@pytest.mark.parametrize("line", [FATAL, FLAG, "failed to start daemon: something new"])
def test_any_other_line_is_quoted_and_does_not_stop_a_deployment(line):
    (finding,) = dead_engine.findings(died_with(line))
    assert (finding.seen, finding.severity) == (f"the engine died with `{line}`", Severity.WARNING)
    assert finding.fix.endswith("systemctl start docker`")
