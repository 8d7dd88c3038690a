"""What really works, found out as applications do. This shares no code and no method with the agent: it
completes connections, and resolves names with the containers' own C library."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from shlex import quote

from tests.lab.campaign.site import OUTSIDE_PORT, App, Site, map_hosts

PEERS, SIZE, NAMES, EGRESS, LOCAL_PORT, REMOTE_PORT = (
    "peers",
    "size",
    "names",
    "egress",
    "port",
    "remote port",
)
ATTEMPT_SECONDS = (2, 4)
"""Seconds for each try. On a busy machine one may be too slow."""
FUNCTIONS = """\
get() { [ "$(timeout $seconds wget -qO- http://$1 | tail -n 1)" = $2 ]; }
echoes() { ping -qc 1 -W $seconds -s $2 $1 > /dev/null; }
full() { read mtu < /sys/class/net/$2/mtu; echoes $1 $((mtu - 28)) || ! echoes $1 8; }
"""
"""`full` fails if a small ping is answered and one of the interface's MTU is not."""


@dataclass(frozen=True)
class Trial:
    """One connectivity test from a source to a target.

    ``command`` runs in the busybox of a container, in the namespaces that `nsenter` gets by ``enter``.
    """

    kind: str
    source: str
    target: str
    enter: str
    command: str


def find_failing_trials(site: Site) -> list[Trial]:
    """Run the trials of all pairs, and return those that fail twice."""

    def on(host: str) -> list[Trial]:
        remaining = list(_list_host_trials(site, host))
        for seconds in ATTEMPT_SECONDS:
            failed = site.bed.do(host, _make_trial_script(remaining, seconds)) if remaining else ""
            remaining = [remaining[int(number)] for number in failed.split()]
        return remaining

    failed = [trial for trials in map_hosts(on, site.hosts) for trial in trials]
    dead = {(trial.source, trial.target) for trial in failed if trial.kind == PEERS}
    return [trial for trial in failed if trial.kind != NAMES or (trial.source, trial.target) not in dead]


def _make_trial_script(trials: Sequence[Trial], seconds: int) -> str:
    """Return a script that runs the trials and prints the index of each that fails."""
    scripts: defaultdict[str, str] = defaultdict(lambda: f"seconds={seconds}\n{FUNCTIONS}")
    for number, trial in enumerate(trials):
        scripts[trial.enter] += f"({trial.command} || echo {number}) &\n"
    started = (
        f'nsenter {enter} sh -c {quote(f"{script}wait")} & all="$all $!"\n'
        for enter, script in scripts.items()
    )
    return f"{''.join(started)}for one in $all; do wait $one; done"


def _list_host_trials(site: Site, host: str) -> Iterator[Trial]:
    local_apps = [app for app in site.apps if app.host == host]
    for app in site.apps:
        kind, addresses = (LOCAL_PORT, ["127.0.0.1"]) if app in local_apps else (REMOTE_PORT, [])
        for address in (site.hosts[app.host], *addresses):
            yield Trial(
                kind,
                host,
                app.name,
                f"-m -t {local_apps[0].pid}",
                f"get {address}:{app.port}/large {app.name}",
            )
    for app in local_apps:
        for kind, target, command in _list_container_trials(site, app):
            yield Trial(kind, app.name, target, f"-m -n -t {app.pid}", command)


def _list_container_trials(site: Site, app: App) -> Iterator[tuple[str, str, str]]:
    for other in site.apps:
        shared = sorted(app.interfaces.keys() & other.interfaces.keys()) if other is not app else []
        if shared:
            yield NAMES, other.name, f"get {other.name}/name {other.name}"
        for network in shared:
            address = other.interfaces[network].address.ip
            yield PEERS, other.name, f"get {address}/large {other.name}"
            yield SIZE, other.name, f"full {address} {app.interfaces[network].name}"
    for host, address in site.hosts.items():
        if host != app.host:
            yield EGRESS, host, f"get {address}:{OUTSIDE_PORT}/large {host}"
            yield SIZE, host, f"full {address} {app.outward.name}"
