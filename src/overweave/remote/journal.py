"""Reads what an engine and its store have logged since a change, and explains the known lines. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

from overweave.core.command import query_script
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.errors import EngineError, FleetError, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.model import STORE_SERVICE
from overweave.core.printable import to_safe_line

from .undo import UNDO_FOLDER

RECENT_LINES_MARKER = "overweave: what was said in the last 15 s"
"""Separates older lines from recent ones. An engine that can't reach its store says so every 2 s."""
STORE_LOG_MARKER = "overweave: what the store said"
"""Precedes the log of the store, if the host runs a part of it."""
STORE_EXITED_MARKER = "overweave: and then it ended"
"""Follows the store's log if the store is in a restart loop."""

_SCRIPT = """\
notes=$1 seconds=$2 lately_mark=$3 log_mark=$4 ended_mark=$5 unit_file=$6 unit=$7
began=$(stat -c %Y "$notes/take-back") lately=$(($(date +%s) - 15))
[ "$lately" -gt "${began:-0}" ] || lately=$began
engine() { # without the containers' lines, which the log drivers journald and syslog add to the unit
  journalctl -o cat --no-pager -n 300 "$@" \\
    _SYSTEMD_UNIT=docker.service _TRANSPORT=stdout + _PID=1 UNIT=docker.service 2> /dev/null
}
inspect() { timeout "$seconds" docker inspect --type container -f "$@" 2> /dev/null; }
container_waits() { inspect '{{.State.Restarting}}' "$store" | grep -q true; }
service_waits() { systemctl show -p SubState "$unit" | grep -q =auto-restart; }
end() { # RESTARTS WAITS: the mark of a store that waits for its next start. It may be at one just now
  [ "$1" != 0 ] || return
  for try in 1 2 3 4; do
    ! "$2" || { printf '\\n%s' "$ended_mark" && return; }
    sleep 1
  done
}
engine --since "@$began" --until "@$lately"
echo "$lately_mark"
engine --since "@$lately"
for store in consul etcd; do
  restarts=$(inspect '{{.RestartCount}}' "$store") || continue
  ended=$(end "$restarts" container_waits)
  echo "$log_mark"
  timeout "$seconds" docker logs --tail 50 "$store" 2>&1 | tail -c 20000
  echo "$ended"
done
[ -e "$unit_file" ] || exit 0
restarts=$(systemctl show -p NRestarts "$unit")
ended=$(end "${restarts#*=}" service_waits)
echo "$log_mark"
# Only what the program says, and not what systemd says about it.
journalctl "_SYSTEMD_UNIT=$unit" -o cat --no-pager -n 50 2> /dev/null | tail -c 20000
echo "$ended"
"""
LOGS_SINCE_CHANGE_QUERY = query_script(
    _SCRIPT,
    UNDO_FOLDER,
    "10",
    RECENT_LINES_MARKER,
    STORE_LOG_MARKER,
    STORE_EXITED_MARKER,
    f"/etc/systemd/system/{STORE_SERVICE}.service",
    f"{STORE_SERVICE}.service",
)
"""Reads what the engine has logged since the change began, and the end of the store's log.

Calls of `docker` have a time limit. While systemd listens for an engine and does not start it, they would
wait for ever.
"""


MAX_LINE_LENGTH = 2000
"""How many characters of a line are read."""
ENGINE_READY_LINE = "Daemon has completed initialization"
ENGINE_STARTING_LINE = 'msg="Starting up"'
"""The first line that an engine logs. A new process is not stuck with what stopped its predecessor."""
STORE_REACHED_PATTERN = r'Unexpected response code: \d+|msg="[\d/: ]+\[INFO\] serf: EventMemberJoin'
"""An engine that says this gets its peers from the store."""


@frozen
class LogSignature:
    """A known error pattern in logs, with its cause and remedy.

    - ``pattern``: a regular expression to search for in each line. Its groups fill {0} and {1} in
      ``cause`` and ``remedy``.
    - ``source``: a reference to a report of the problem.
    - ``over``: a regular expression for a later line that shows that the problem has ended.
    - ``passing``: whether a healthy Docker engine may log this error briefly.
    - ``store_is_down``: whether an engine logs this error whenever its cluster store is down.
    """

    pattern: str
    cause: str
    remedy: str
    source: str = ""
    over: str = r"(?!)"
    passing: bool = False
    store_is_down: bool = False


REINSTALL_DOCKER_20_10 = (
    "install Docker 20.10 again on the host, then `systemctl reset-failed docker; systemctl start docker`"
)
"""The remedy that keeps everything after an upgrade to an engine without a cluster store."""

START_ENGINE_COMMAND = "systemctl reset-failed docker docker.socket; systemctl start docker"
CRASHED = "the engine crashed"
RAFT_DAMAGED = r"Was the raft log corrupted|wal(?:pb)?: crc mismatch|irreparable WAL error"

STORE_ERROR_PREFIX = r"(?:/v1/kv[^ ]* |discovery error: |error #\d+: )"
"""What precedes the reason why a call to Consul or etcd failed. An engine also dials registries."""

SIGNATURES = (
    LogSignature(
        r"directives are specified both as a flag and in the configuration file: ([a-z-]+)",
        "{0} is given both as a flag and in /etc/docker/daemon.json",
        "remove {0} from /etc/docker/daemon.json",
        "moby#31359",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"discovery service not supported",
        "this engine was built without the Consul store, as Debian 12's is",
        "use another backend, `--backend etcd` or `--backend swarm`; or install Docker's own package of "
        "20.10",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"unknown flag: --cluster-(?:store|advertise)\b",
        "this engine has no cluster store: Docker removed it after 20.10",
        f"{REINSTALL_DOCKER_20_10}; if you can't, `overweave doctor` shows how to move to a swarm",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"unknown flag: (?!--cluster-(?:store|advertise)\b)(--[a-z0-9-]+)",
        "the engine does not know the flag {0}",
        "remove it: `systemctl cat docker` shows where it is set, `dockerd --help` which flags there are",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"unable to configure the Docker daemon with file \S+: (?!.*both as a flag)(.{0,100})",
        "the engine does not take its daemon.json: {0}",
        "correct /etc/docker/daemon.json",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r":7946: bind: address already in use",
        "port 7946 is taken, often by the engine itself after it has left a swarm",
        f"`{RESTART_COMMAND}`; if that does not help, `ss -Hlntup sport = :7946` shows which program has it",
        over=f"{ENGINE_READY_LINE}|{ENGINE_STARTING_LINE}",
    ),
    LogSignature(
        r"([0-9.]+:(?!7946:)\d+|\[?:*\]?:(?!7946:)\d+): bind: address already in use",
        "the port is taken: {0}",
        "`ss -Hlntup` on the host says by whom",
        over=f"{ENGINE_READY_LINE}|New leader elected",
    ),
    LogSignature(
        r"no space left on device",
        "a disk is full",
        "make room: `df -h` and `df -i` on the host say where",
    ),
    LogSignature(
        r"(?:code=killed, status=9/KILL|signal: killed|code=dumped)",
        "the engine was killed",
        "`journalctl -k` on the host says whether memory ran out (oom)",
    ),
    LogSignature(
        r"https?://([0-9.]+):\d+/v1/kv[^ ]* proxyconnect tcp: dial tcp ([0-9.]+:\d+)",
        "the engine goes to its store at {0} through a proxy, {1}",
        f"add {{0}} to NO_PROXY where docker.service gets HTTP_PROXY from, then `{RESTART_COMMAND}`",
        "moby#23666",
        over=f"{STORE_REACHED_PATTERN}|{RECENT_LINES_MARKER}",
    ),
    LogSignature(
        rf"{STORE_ERROR_PREFIX}dial tcp ([0-9.]+:\d+): connect: (?:connection refused|no route)",
        "the engine does not reach the store at {0}",
        "does the store run? `overweave status` says so. If it does, open that port from this host",
        "moby#29316",
        over=f"{STORE_REACHED_PATTERN}|{RECENT_LINES_MARKER}",
        passing=True,
        store_is_down=True,
    ),
    LogSignature(
        rf"{STORE_ERROR_PREFIX}dial tcp ([0-9.]+:\d+): (?:i/o timeout|connect: connection timed out)",
        "the store at {0} does not answer the engine",
        "a firewall drops that port: open it from this host",
        "moby#29316",
        over=STORE_REACHED_PATTERN,
        passing=True,
        store_is_down=True,
    ),
    LogSignature(
        r"dial tcp (\S+:2377): (?:i/o timeout|connect: (?:connection (?:refused|timed out)|no route))",
        "the engine does not reach the swarm's manager at {0}",
        "does the manager run? `overweave status` says so. If it does, open that port from this host",
        over=RECENT_LINES_MARKER,
        passing=True,
    ),
    LogSignature(
        r"No cluster leader",
        "the store has no leader",
        "see `docker logs consul` on the store's host",
        "moby#18841",
        over=f"New leader elected|{RECENT_LINES_MARKER}",
        passing=True,
    ),
    LogSignature(
        r"minority in name conflict resolution",
        "another host has the same host name",
        "`hostnamectl set-hostname NAME` on one of them",
        "docker/classicswarm#1573",
        over=ENGINE_STARTING_LINE,
    ),
    LogSignature(
        r"error creating vxlan interface: file exists",
        "another vxlan device had the VNI and port of a network",
        "`overweave doctor` names it while it is there; `overweave repair` removes only one that an engine "
        "has left",
        "moby/libnetwork#1765",
        over=ENGINE_STARTING_LINE,
    ),
    LogSignature(
        r'failed to create bridge "ov-[^"]+": file exists',
        "the engine is stuck with a namespace of that network that it has made only half of",
        "`overweave repair` restarts the engine, if you let it",
        over=ENGINE_STARTING_LINE,
    ),
    LogSignature(
        r"Value exceeds (\d+) byte limit",
        "the store refuses a value above {0} bytes",
        "remove networks that nobody uses",
        "docker/classicswarm#1941",
    ),
    LogSignature(
        r"incompatible with swarm mode",
        "the engine is in swarm mode, which forbids a cluster store",
        "if nobody needs that swarm, `docker swarm leave` there",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"[Ee]nabling IP forwarding failed|failed to set IP forwarding",
        "the engine may not switch on IP forwarding",
        "`sysctl -w net.ipv4.ip_forward=1` on the host",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"IPv4 forwarding is disabled: check",
        "IP forwarding is off, and an engine with the firewall backend nftables does not switch it on",
        "`sysctl -w net.ipv4.ip_forward=1` on the host, and keep it in a file of /etc/sysctl.d",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"(?:failed to find iptables|[Ff]ailed to create NAT chain|[Ff]ailed to Setup IP tables)",
        "the engine can't write its firewall rules",
        "`iptables -t nat -L` on the host says why",
        "moby#50443",
        over=ENGINE_STARTING_LINE,
    ),
    LogSignature(
        r"x509: certificate has expired or is not yet valid",
        "a certificate is not valid at the host's time",
        "compare `date` on the host with another's, then renew the certificate",
        "moby#24078",
        over=ENGINE_STARTING_LINE,
    ),
    LogSignature(
        rf"{STORE_ERROR_PREFIX}(x509: certificate (?:signed by unknown authority"
        rf"|is valid for .{{0,80}}, not [\w.]+)"
        r"|remote error: tls: .{0,40})",
        "the engine and its store do not know each other's certificates: {0}",
        "`overweave deploy-overlay` gives them certificates that fit",
        over=STORE_REACHED_PATTERN,
    ),
    LogSignature(
        r"error initializing graphdriver: (.{0,100})",
        "the engine can't use its storage: {0}",
        "`docker info` on a host that works says which driver it should be",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        RAFT_DAMAGED,
        "the manager's raft log is damaged",
        "`overweave doctor` has the commands that replace it, if the other managers have a leader",
        "moby#29180",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        rf'^(?!.*(?:{RAFT_DAMAGED}))(?:time="[^"]*" level=panic msg="|panic: (?!\(\*logrus)|fatal error: )'
        r'([^"]{1,300})',
        CRASHED + ": {0}",
        "`journalctl -u docker` on the host has the stack after that line: look for it in Docker's issues, "
        f"and install a version without it; then `{START_ENGINE_COMMAND}`",
        over=ENGINE_READY_LINE,
    ),
    LogSignature(
        r"(?:[Ss]tart request repeated too quickly|start-limit-hit)",
        "systemd gave up: the unit was started too often in a short time",
        "fix what is logged above that line, then `systemctl reset-failed docker; systemctl start docker`",
        over=ENGINE_READY_LINE,
    ),
)
"""The known log lines, the most informative first. A cause at the top may lead to messages at the bottom."""


@frozen
class LoggedCause:
    """The cause of a failure that a log shows, and its remedy. ``passing`` is true if the cause may be
    transient."""

    text: str
    remedy: str
    passing: bool = False


def find_logged_causes(
    text: str, signatures: tuple[LogSignature, ...] = SIGNATURES
) -> tuple[LoggedCause, ...]:
    """Match known error patterns in the journal ``text``, and return the causes that are unresolved at its
    end, the most informative first.

    If the text includes the cluster store's own log, Docker's errors about an unreachable store are
    skipped: they are only a symptom, and the store's log has the cause.
    """
    lines = [line[:MAX_LINE_LENGTH] for line in text[-200_000:].splitlines()]
    runs_store = STORE_LOG_MARKER in lines
    matched_causes = []
    for signature in signatures:
        if signature.store_is_down and runs_store:
            continue
        if match := _find_unresolved_match(signature, lines):
            groups = ["".join(c for c in group or "" if c.isprintable()) for group in match.groups()]
            source = f" ({signature.source})" if signature.source else ""
            cause, remedy = signature.cause.format(*groups), signature.remedy.format(*groups)
            matched_causes.append(LoggedCause(cause + source, remedy, signature.passing))
    return tuple(matched_causes)


def find_error_causes(error: OverweaveError, host: str, journal: str) -> list[LoggedCause]:
    """Return the likely causes of an error, by matching known log patterns in its message and in a host's
    journal.

    Transient causes in the journal, such as a briefly unreachable cluster store, are included only if the
    error mentions ``host`` and does not consist solely of `EngineError` failures, which carry their own
    reason.
    """
    failures = error.failures if isinstance(error, FleetError) else (error,)
    has_engine_reason = all(isinstance(problem, EngineError) for problem in failures)
    names_host = re.search(rf"(?<![\w.-]){re.escape(host)}(?![\w.-])", str(error)) is not None
    message_causes = find_logged_causes(error.message) if host == error.host else ()
    journal_causes = [
        cause
        for cause in find_logged_causes(journal)
        if not cause.passing or (names_host and not has_engine_reason)
    ]
    store_causes = () if has_engine_reason else _explain_store_crash(journal)
    return list(dict.fromkeys([*message_causes, *journal_causes, *store_causes]))


def _explain_store_crash(journal: str) -> tuple[LoggedCause, ...]:
    """Return the last log message of a crash-looping Consul or etcd as a failure's cause; nothing if a known
    log pattern already explains the crash."""
    log, ended, _ = journal.rpartition(f"\n{STORE_EXITED_MARKER}")
    log = log.rpartition(f"{STORE_LOG_MARKER}\n")[2]
    lines = [line[:MAX_LINE_LENGTH] for line in log.splitlines() if line.strip()]
    if not ended or not lines or any(not cause.passing for cause in find_logged_causes(log)):
        return ()
    # Consul lists its reasons on indented lines of their own.
    first = next((n for n in range(len(lines) - 1, 0, -1) if not lines[n].startswith("\t")), 0)
    message = to_safe_line(" ".join(line.strip() for line in lines[first:]).removeprefix("==> "), 300)
    remedy = "correct `store: options:` or `store: image:` in the inventory"
    return (LoggedCause(f"the store does not stay up: {message}", remedy),)


def _find_unresolved_match(signature: LogSignature, lines: Sequence[str]) -> re.Match[str] | None:
    """Return the last match of a known error pattern in log lines; None if there is none, or if a later line
    shows that the problem has passed."""
    for line in reversed(lines):
        if match := re.search(signature.pattern, line):
            return match
        if re.search(signature.over, line):
            return None
    return None
