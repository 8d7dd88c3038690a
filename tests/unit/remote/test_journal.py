"""Tests which causes are found in the lines of real journals."""

from __future__ import annotations

import os
import subprocess
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.backends.cluster_store.facts.service import UNIT_FILE
from overweave.core.errors import DeadlineExceeded, EngineError, FleetError
from overweave.remote.journal import (
    LOGS_SINCE_CHANGE_QUERY,
    RECENT_LINES_MARKER,
    SIGNATURES,
    STORE_EXITED_MARKER,
    STORE_LOG_MARKER,
    find_error_causes,
    find_logged_causes,
)

CAUSE_BY_LINE = {
    "unable to configure the Docker daemon with file /etc/docker/daemon.json: the following directives are "
    "specified both as a flag and in the configuration file: cluster-store: (from flag: "
    "consul://10.96.0.11:8500, from file: consul://10.0.0.1:8500)": (
        "cluster-store is given both as a flag and in /etc/docker/daemon.json (moby#31359)"
    ),
    "failed to start daemon: discovery initialization failed (discovery service not supported)": (
        "this engine was built without the Consul store, as Debian 12's is"
    ),
    "unknown flag: --cluster-store": "this engine has no cluster store: Docker removed it after 20.10",
    "unknown flag: --cluster-weave": "the engine does not know the flag --cluster-weave",
    "unable to configure the Docker daemon with file /etc/docker/daemon.json: invalid character '}'": (
        "the engine does not take its daemon.json: invalid character '}'"
    ),
    "Failed to start TCP listener: listen tcp 10.98.20.11:7946: bind: address already in use": (
        "port 7946 is taken, often by the engine itself after it has left a swarm"
    ),
    "==> Error starting agent: listen tcp :8300: bind: address already in use": ("the port is taken: :8300"),
    "write /var/lib/docker/tmp/x: no space left on device": "a disk is full",
    "docker.service: Main process exited, code=killed, status=9/KILL": "the engine was killed",
    'msg="discovery error: Get \\"https://10.96.90.11:8501/v1/kv/docker/nodes?consistent=\\": dial tcp '
    '10.96.90.11:8501: connect: connection refused"': (
        "the engine does not reach the store at 10.96.90.11:8501 (moby#29316)"
    ),
    'msg="discovery error: client: etcd cluster is unavailable or misconfigured; error #0: dial tcp '
    '10.96.92.11:2379: i/o timeout"': (
        "the store at 10.96.92.11:2379 does not answer the engine (moby#29316)"
    ),
    'msg="discovery error: Get \\"http://10.96.90.11:8500/v1/kv/docker/nodes?consistent=\\": proxyconnect '
    'tcp: dial tcp 10.96.90.12:3128: connect: connection refused"': (
        "the engine goes to its store at 10.96.90.11 through a proxy, 10.96.90.12:3128 (moby#23666)"
    ),
    'desc = "transport: Error while dialing dial tcp 10.96.91.11:2377: connect: connection refused"': (
        "the engine does not reach the swarm's manager at 10.96.91.11:2377"
    ),
    "Unexpected response code: 500 (No cluster leader)": "the store has no leader (moby#18841)",
    "[ERR] serf: minority in name conflict resolution, quitting [6 / 8]": (
        "another host has the same host name (docker/classicswarm#1573)"
    ),
    "error creating vxlan interface: file exists": (
        "another vxlan device had the VNI and port of a network (moby/libnetwork#1765)"
    ),
    'bridge creation in sandbox failed: failed to create bridge "ov-000100-d2641": file exists': (
        "the engine is stuck with a namespace of that network that it has made only half of"
    ),
    "Unexpected response code: 413 (Value exceeds 524288 byte limit)": (
        "the store refuses a value above 524288 bytes (docker/classicswarm#1941)"
    ),
    "--cluster-store and --cluster-advertise daemon configurations are incompatible with swarm mode": (
        "the engine is in swarm mode, which forbids a cluster store"
    ),
    "Error starting daemon: Error initializing network controller: Enabling IP forwarding failed": (
        "the engine may not switch on IP forwarding"
    ),
    "failed to set IP forwarding '/proc/sys/net/ipv4/ip_forward' = '1': read-only file system": (
        "the engine may not switch on IP forwarding"
    ),
    'error creating default "bridge" network: IPv4 forwarding is disabled: check your host': (
        "IP forwarding is off, and an engine with the firewall backend nftables does not switch it on"
    ),
    "failed to create NAT chain DOCKER: iptables failed": (
        "the engine can't write its firewall rules (moby#50443)"
    ),
    "x509: certificate has expired or is not yet valid": (
        "a certificate is not valid at the host's time (moby#24078)"
    ),
    'Get "https://10.0.0.1:8501/v1/kv": x509: certificate signed by unknown authority': (
        "the engine and its store do not know each other's certificates: x509: certificate signed by unknown "
        "authority"
    ),
    'Get "https://10.0.0.1:8501/v1/kv": x509: certificate is valid for 127.0.0.1, 10.0.0.9, not 10.0.0.1': (
        "the engine and its store do not know each other's certificates: x509: certificate is valid for "
        "127.0.0.1, 10.0.0.9, not 10.0.0.1"
    ),
    'Get "https://10.0.0.1:8501/v1/kv": remote error: tls: bad certificate': (
        "the engine and its store do not know each other's certificates: remote error: tls: bad certificate"
    ),
    "error initializing graphdriver: driver not supported": (
        "the engine can't use its storage: driver not supported"
    ),
    'time="2026-12-25T23:38:40Z" level=panic msg="tocommit(46) is out of range [lastIndex(20)]. Was the raft '
    'log corrupted, truncated, or lost?" module=raft': "the manager's raft log is damaged (moby#29180)",
    "fatal error: concurrent map writes": "the engine crashed: concurrent map writes",
    "docker.service: Start request repeated too quickly.": (
        "systemd gave up: the unit was started too often in a short time"
    ),
}


@pytest.mark.parametrize(("line", "cause"), CAUSE_BY_LINE.items())
def test_known_journal_line_yields_expected_cause_with_remedy(line, cause):
    found = find_logged_causes(f"Starting Docker Application Container Engine...\n{line}\nStopped.\n")
    assert [known.text for known in found] == [cause]
    assert found[0].remedy
    assert "{" not in found[0].remedy


@pytest.mark.parametrize("signature", SIGNATURES, ids=lambda signature: signature.cause)
def test_every_known_error_pattern_is_top_match_for_some_sample_journal_line(signature):
    first_causes = {line: find_logged_causes(line)[0] for line in CAUSE_BY_LINE}
    assert any(find_logged_causes(line, (signature,)) == (cause,) for line, cause in first_causes.items())


def test_specific_cause_is_listed_before_systemd_start_limit():
    lines = "start-limit-hit\nStart request repeated too quickly\nunknown flag: --x\n"
    assert [cause.text for cause in find_logged_causes(lines)] == [
        "the engine does not know the flag --x",
        "systemd gave up: the unit was started too often in a short time",
    ]


def test_healthy_journal_yields_no_causes():
    assert find_logged_causes('level=info msg="API listen on /run/docker.sock"\nStarted Docker.\n') == ()


@given(st.text(max_size=300))
def test_any_text_gives_printable_causes(text):
    for line in (text, f"unknown flag: --{text}", f"error initializing graphdriver: {text}"):
        for cause in find_logged_causes(line):
            assert (cause.text + cause.remedy).isprintable()


def run_journal_query(folder, programs, seconds="5", unit_file="/nowhere"):
    """Return the output of the journal query on a host with these stub programs."""
    for name, text in programs.items():
        (folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (folder / name).chmod(0o755)
    replaced = {"10": seconds, UNIT_FILE: unit_file}
    words = [replaced.get(word, word) for word in LOGS_SINCE_CHANGE_QUERY.words]
    environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
    result = subprocess.run(words, capture_output=True, text=True, timeout=30, env=environment)
    return result.stdout


def test_hanging_docker_cli_does_not_block_journal_query(tmp_path):
    """systemd listens for an engine that it is about to start again, and a CLI waits until it does."""
    programs = {"docker": "exec sleep 60", "journalctl": "echo the journal"}
    assert run_journal_query(tmp_path, programs, "1") == f"the journal\n{RECENT_LINES_MARKER}\nthe journal\n"


# Docker 20.10.5, whose store is a container that is made when the engine is up. Not all of its lines.
LOG_BEFORE_STORE = r"""
time="2026-12-18T17:54:05.300682Z" level=info msg="Starting up"
time="2026-12-18T17:54:06.052454Z" level=error msg="discovery error: Get \"https://10.96.90.11:8501/v1/kv/docker/nodes?consistent=\": dial tcp 10.96.90.11:8501: connect: connection refused"
time="2026-12-18T17:54:06.052722Z" level=error msg="discovery error: Unexpected watch error"
time="2026-12-18T17:54:06.578137Z" level=info msg="Daemon has completed initialization"
time="2026-12-18T17:54:08.053305Z" level=error msg="discovery error: Get \"https://10.96.90.11:8501/v1/kv/docker/nodes?consistent=\": dial tcp 10.96.90.11:8501: connect: connection refused"
"""  # noqa: E501
LOG_WITH_STORE = r"""
time="2026-12-18T17:54:12.655081Z" level=error msg="discovery error: Unexpected response code: 403"
time="2026-12-18T17:54:14.668120Z" level=info msg="2026/12/18 17:54:14 [INFO] serf: EventMemberJoin: host1 10.96.90.11\n"
time="2026-12-18T17:54:14.845680Z" level=error msg="joining serf neighbor 10.96.90.12 failed: Failed to join the cluster at neigh IP 10.96.90.12: 1 error occurred:\n\t* Failed to join 10.96.90.12: dial tcp 10.96.90.12:7946: connect: connection refused\n\n"
time="2026-12-18T17:54:14.849603Z" level=info msg="2026/12/18 17:54:14 [INFO] serf: EventMemberJoin: host2 10.96.90.12\n"
"""  # noqa: E501
# Docker 20.10.24 and etcd.
LOG_WITH_ETCD = r"""
time="2026-12-18T18:00:45.592014282Z" level=error msg="discovery error: client: etcd cluster is unavailable or misconfigured; error #0: dial tcp 10.96.92.11:2379: connect: connection refused\n"
time="2026-12-18T18:00:47.618708299Z" level=info msg="2026/12/18 18:00:47 [INFO] serf: EventMemberJoin: host1 10.96.92.11\n"
"""  # noqa: E501
STORE_UNREACHABLE = "the engine does not reach the store at 10.96.90.11:8501 (moby#29316)"


def list_cause_texts(journal):
    return [cause.text for cause in find_logged_causes(journal)]


def test_cluster_store_errors_in_journal_are_ignored_once_docker_has_joined_gossip():
    assert list_cause_texts(LOG_BEFORE_STORE) == [STORE_UNREACHABLE]
    assert list_cause_texts(LOG_BEFORE_STORE + LOG_WITH_STORE) == []
    assert list_cause_texts(LOG_WITH_ETCD) == []


def test_cluster_store_errors_in_journal_are_reported_only_when_recent():
    """An engine logs an unreachable store every 2 s. After a short outage, only silence shows recovery."""
    assert list_cause_texts(f"{LOG_BEFORE_STORE}{RECENT_LINES_MARKER}\n") == []
    assert list_cause_texts(f"{LOG_BEFORE_STORE}{RECENT_LINES_MARKER}{LOG_BEFORE_STORE}") == [
        STORE_UNREACHABLE
    ]
    assert list_cause_texts(f"{RECENT_LINES_MARKER}\n{LOG_WITH_STORE}{LOG_BEFORE_STORE}") == [
        STORE_UNREACHABLE
    ]


@pytest.mark.parametrize(
    "line",
    [
        'msg="Handler for POST /v1.41/containers/web/start returned error: failed to initialize '
        'logging driver: dial tcp 127.0.0.1:24224: connect: connection refused"',
        'msg="Not continuing with pull after error: Get \\"https://registry.lan/v2/\\": dial tcp '
        '10.0.0.9:443: i/o timeout"',
        'msg="Attempting next endpoint for pull after error: Get \\"https://registry.lan/v2/\\": x509: '
        'certificate signed by unknown authority"',
    ],
)
def test_registry_and_log_driver_errors_are_not_blamed_on_store(line):
    assert list_cause_texts(line) == []


def test_startup_failures_are_ignored_after_successful_start():
    failed = "unknown flag: --x\ndocker.service: Start request repeated too quickly.\n"
    assert len(list_cause_texts(failed)) == 2
    assert list_cause_texts(f"{failed}{LOG_BEFORE_STORE}{LOG_WITH_STORE}") == []


def test_vxlan_conflict_logged_before_last_docker_restart_is_not_reported():
    """The engine may log the conflict while starting its containers, before it is fully up."""
    stuck = "error creating vxlan interface: file exists\n"
    up = 'msg="Daemon has completed initialization"\n'
    assert len(list_cause_texts(f"{stuck}{up}")) == 1
    assert list_cause_texts(f'{stuck}msg="Starting up"\n{up}') == []


@pytest.mark.parametrize(
    "word", ["discovery error: ", "https://1.1.1.1:1/v1/kv", "error #1: dial tcp 1", "x509: "]
)
def test_very_long_journal_lines_are_scanned_quickly(word):
    started = time.process_time()
    find_logged_causes(word * (200_000 // len(word)))
    find_logged_causes(f"{word * (3990 // len(word))}\n" * 50)
    assert time.process_time() - started < 5


def test_logged_store_outage_is_given_as_cause_only_for_a_timeout_on_the_same_host():
    late = DeadlineExceeded("host1: the engine is not registered in the store after 20 s")
    assert [cause.text for cause in find_error_causes(late, "host1", LOG_BEFORE_STORE)] == [STORE_UNREACHABLE]
    assert find_error_causes(late, "host2", LOG_BEFORE_STORE) == []
    why = "creating container consul: cannot share the host's network namespace"
    refused = EngineError(why, host="host1")
    assert find_error_causes(refused, "host1", LOG_BEFORE_STORE) == []
    assert (
        find_error_causes(FleetError([refused, EngineError(why, host="host2")]), "host1", LOG_BEFORE_STORE)
        == []
    )
    full = "write /var/lib/docker/tmp/x: no space left on device"
    assert [cause.text for cause in find_error_causes(refused, "host1", full)] == ["a disk is full"]


# Consul 1.8.7, which Docker starts again and again.
INVALID_CONFIG_LOG = """\
==> failed to parse /etc/overweave/consul.json: 1 error occurred:
\t* invalid config key no_such_key


"""
NO_LEADER = DeadlineExceeded("the store has elected no leader: not within 30 s", host="host1")
DOCKER_STUB = """\
case "$*" in
*RestartCount*consul) echo {restarts} ;;
# It is at its next start when it is asked first.
*Restarting*consul) [ -e {folder}/asked ] && echo true || touch {folder}/asked ;;
"logs --tail 50 consul") cat {folder}/log ;;
*) exit 1 ;;
esac"""


def make_store_host_journal(folder, log, *, restarts):
    """Return the journal of a host whose engine has not reached the store since the store was replaced."""
    (folder / "log").write_text(log)
    (folder / "engine").write_text(LOG_BEFORE_STORE)
    programs = {
        "docker": DOCKER_STUB.format(restarts=restarts, folder=folder),
        "journalctl": f"cat {folder}/engine",
        "sleep": "",
    }
    return run_journal_query(folder, programs)


def test_leader_election_timeout_is_attributed_to_config_error_in_consul_log(tmp_path):
    journal = make_store_host_journal(tmp_path, INVALID_CONFIG_LOG * 8, restarts=8)
    assert [cause.text for cause in find_error_causes(NO_LEADER, "host1", journal)] == [
        "the store does not stay up: failed to parse /etc/overweave/consul.json: 1 error occurred: "
        "* invalid config key no_such_key"
    ]
    refused = EngineError("pulling image app: not found", host="host1")
    assert find_error_causes(refused, "host1", journal) == []


def test_leader_election_timeout_is_attributed_to_crash_looping_consul_service(tmp_path):
    (tmp_path / "engine").write_text(LOG_BEFORE_STORE)
    (tmp_path / "log").write_text("==> Error starting agent: the data are of another version\n")
    programs = {
        "docker": "exit 1",
        "journalctl": f"case $1 in _SYSTEMD_UNIT=*) cat {tmp_path}/log ;; *) cat {tmp_path}/engine ;; esac",
        "systemctl": 'case "$*" in *NRestarts*) echo NRestarts=9 ;; *) echo SubState=auto-restart ;; esac',
    }
    journal = run_journal_query(tmp_path, programs, unit_file=str(tmp_path / "log"))
    assert [cause.text for cause in find_error_causes(NO_LEADER, "host1", journal)] == [
        "the store does not stay up: Error starting agent: the data are of another version"
    ]


def test_leader_election_timeout_is_not_attributed_to_dockers_store_connection_errors(tmp_path):
    log = "    2026-12-18T17:54:12.655Z [INFO]  agent: Synced node info\n"
    journal = make_store_host_journal(tmp_path, log, restarts=0)
    assert find_error_causes(NO_LEADER, "host1", journal) == []


def test_known_cause_of_store_crash_is_reported_once():
    taken = "==> Error starting agent: listen tcp :8300: bind: address already in use\n"
    journal = (
        f"{LOG_BEFORE_STORE}{RECENT_LINES_MARKER}\n{LOG_BEFORE_STORE}"
        f"{STORE_LOG_MARKER}\n{taken}\n{STORE_EXITED_MARKER}\n"
    )
    assert [cause.text for cause in find_error_causes(NO_LEADER, "host1", journal)] == [
        "the port is taken: :8300"
    ]
