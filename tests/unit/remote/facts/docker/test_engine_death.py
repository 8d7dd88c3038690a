"""Finding the cause of an engine's crash in its journal, and the suggested fix."""

from __future__ import annotations

import os
import subprocess
from dataclasses import replace

import pytest
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.core.findings import Severity
from overweave.network.engines import dead_engine
from overweave.remote.facts.docker.daemon_json import DaemonJson
from overweave.remote.facts.docker.engine_death import CRASH_LOG_QUERY, EngineCrash, parse_engine_crash

START = "Starting docker.service - Docker Application Container Engine...\n"
STARTED = "Started docker.service - Docker Application Container Engine.\n"
UP = 'time="2026-12-25T23:42:06Z" level=info msg="Daemon has completed initialization"\n'
EXITED = "docker.service: Main process exited, code=exited, status=2/INVALIDARGUMENT\n"
KILLED = "docker.service: Main process exited, code=killed, status=9/KILL\n"
STOPPED = "docker.service: Deactivated successfully.\n"
RAFT_ERROR = "tocommit(46) is out of range [lastIndex(20)]. Was the raft log corrupted, truncated, or lost?"
STACK = "goroutine 370 [running]:\ngo.etcd.io/etcd/raft.(*node).run(0x3d25)\n\tnode.go:356 +0xa25\n" * 500
PANIC = (
    f'time="2026-12-25T23:38:40Z" level=panic msg="{RAFT_ERROR}" module=raft\n'
    f"panic: (*logrus.Entry) 0x3d\n{STACK}"
)
FATAL, UNKNOWN_FLAG = "fatal error: concurrent map writes", "unknown flag: --x"
FAILED, ACTIVE = "ActiveState=failed NRestarts=3", "ActiveState=active NRestarts=1"
AUTO_RESTARTING, MANUALLY_STARTING = (
    "ActiveState=activating NRestarts=2",
    "ActiveState=activating NRestarts=0",
)
CASES = {
    "a loop": (
        AUTO_RESTARTING,
        (START + PANIC + EXITED) * 2 + START,
        EngineCrash(f"panic: {RAFT_ERROR}", loops=True),
    ),
    "started by hand after it": (
        MANUALLY_STARTING,
        (START + PANIC + EXITED) * 2 + START,
        EngineCrash(f"panic: {RAFT_ERROR}"),
    ),
    "the first time": (AUTO_RESTARTING, f"{START}{UP}{FATAL}\n{STACK}{EXITED}{START}", EngineCrash(FATAL)),
    "before systemd knows": (ACTIVE, f"{START}{UP}{FATAL}\n", EngineCrash(FATAL)),
    "exited after its state was read": (ACTIVE, f"{START}{UP}{FATAL}\n{EXITED}", EngineCrash(FATAL)),
    "restarting after its state was read": (
        ACTIVE,
        f"{START}{STARTED}{FATAL}\n{EXITED}{START}",
        EngineCrash(FATAL),
    ),
    "up again, with a quiet log level": (ACTIVE, START + PANIC + EXITED + START + STARTED, EngineCrash()),
    "last words": (
        FAILED,
        f"{START}{UNKNOWN_FLAG}\nSee 'dockerd --help'.\n{EXITED}",
        EngineCrash(UNKNOWN_FLAG),
    ),
    "up again": (ACTIVE, START + PANIC + EXITED + START + UP, EngineCrash()),
    "stopped since": ("ActiveState=inactive", START + PANIC + EXITED + START + STOPPED, EngineCrash()),
    "killed": (FAILED, f"{START}a warning\n{KILLED}", EngineCrash()),
    "no journal": (FAILED, "", EngineCrash()),
}


@pytest.mark.parametrize(("state", "journal", "expected"), CASES.values(), ids=CASES)
def test_crash_message_of_last_engine_process_is_read_from_journal(tmp_path, state, journal, expected):
    for program, output in {"systemctl": state.replace(" ", "\n") + "\n", "journalctl": journal}.items():
        (tmp_path / f"{program}.out").write_text(output)
        (tmp_path / program).write_text('#!/bin/sh\ncat "$0.out"\n')
        (tmp_path / program).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    assert (
        parse_engine_crash(subprocess.check_output(CRASH_LOG_QUERY.words, env=environment, text=True))
        == expected
    )


def make_crashed_engine_facts(line):
    overlay = SwarmOverlay()
    overlay.site.boxes["host3"].running = False
    facts = overlay.site.facts()
    host = facts.hosts["host3"]
    settings = DaemonJson({"data-root": "/srv/docker"})
    host = replace(host, engine=replace(host.engine, last_words=line), daemon_json=settings)
    return replace(facts, hosts={**facts.hosts, "host3": host})


def test_discarding_raft_log_is_advised_only_if_swarm_has_leader():
    facts = make_crashed_engine_facts(f"panic: {RAFT_ERROR}")
    (finding,) = dead_engine.check_dead_engines(facts)
    assert (finding.check, finding.host, finding.severity) == ("engine.died", "host3", Severity.ERROR)
    assert "mv /srv/docker/swarm " in finding.fix
    assert dead_engine.suggest_engine_remedy(replace(facts, swarm=None), "host3").startswith(
        "keep its raft log"
    )


@pytest.mark.parametrize("line", [FATAL, UNKNOWN_FLAG, "failed to start daemon: something new"])
def test_unrecognized_crash_message_is_quoted_as_warning(line):
    (finding,) = dead_engine.check_dead_engines(make_crashed_engine_facts(line))
    assert (finding.seen, finding.severity) == (f"the engine died with `{line}`", Severity.WARNING)
    assert finding.fix.endswith("systemctl start docker`")
