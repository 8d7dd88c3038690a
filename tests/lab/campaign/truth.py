"""What really works, found out as applications do. This shares no code and no method with the agent: it
completes connections, and resolves names with the containers' own C library."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from shlex import quote

from tests.lab.campaign.site import OUTSIDE_PORT, App, Site, each

PEERS, SIZE, NAMES, EGRESS, LOCAL_PORT, REMOTE_PORT = (
    "peers",
    "size",
    "names",
    "egress",
    "port",
    "remote port",
)
TRIES = (2, 4)
"""Seconds for each try. On a busy machine one may be too slow."""
FUNCTIONS = """\
get() { [ "$(timeout $seconds wget -qO- http://$1 | tail -n 1)" = $2 ]; }
echoes() { ping -qc 1 -W $seconds -s $2 $1 > /dev/null; }
full() { read mtu < /sys/class/net/$2/mtu; echoes $1 $((mtu - 28)) || ! echoes $1 8; }
"""
"""`full` fails if a small ping is answered and one of the interface's MTU is not."""


@dataclass(frozen=True)
class Trial:
    """``command`` runs in the busybox of a container, in the namespaces that `nsenter` gets by ``enter``."""

    kind: str
    source: str
    target: str
    enter: str
    command: str


def broken(site: Site) -> list[Trial]:
    """All that fails twice, of all pairs."""

    def on(host: str) -> list[Trial]:
        left = list(_trials(site, host))
        for seconds in TRIES:
            failed = site.bed.do(host, _script(left, seconds)) if left else ""
            left = [left[int(number)] for number in failed.split()]
        return left

    failed = [trial for trials in each(on, site.hosts) for trial in trials]
    dead = {(trial.source, trial.target) for trial in failed if trial.kind == PEERS}
    return [trial for trial in failed if trial.kind != NAMES or (trial.source, trial.target) not in dead]


def _script(trials: Sequence[Trial], seconds: int) -> str:
    """Prints the numbers of those that fail."""
    scripts: defaultdict[str, str] = defaultdict(lambda: f"seconds={seconds}\n{FUNCTIONS}")
    for number, trial in enumerate(trials):
        scripts[trial.enter] += f"({trial.command} || echo {number}) &\n"
    started = (
        f'nsenter {enter} sh -c {quote(f"{its}wait")} & all="$all $!"\n' for enter, its in scripts.items()
    )
    return f"{''.join(started)}for one in $all; do wait $one; done"


def _trials(site: Site, host: str) -> Iterator[Trial]:
    own = [app for app in site.apps if app.host == host]
    for app in site.apps:
        kind, addresses = (LOCAL_PORT, ["127.0.0.1"]) if app in own else (REMOTE_PORT, [])
        for address in (site.hosts[app.host], *addresses):
            yield Trial(
                kind, host, app.name, f"-m -t {own[0].pid}", f"get {address}:{app.port}/large {app.name}"
            )
    for app in own:
        for kind, target, command in _from_container(site, app):
            yield Trial(kind, app.name, target, f"-m -n -t {app.pid}", command)


def _from_container(site: Site, app: App) -> Iterator[tuple[str, str, str]]:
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
