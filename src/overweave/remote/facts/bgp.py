"""A host's part in BGP: our BIRD and its sessions, other routing daemons, and the routes to the routers."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import field

from overweave.agent.routed_bgp import BGP_PORT, INTERFACE
from overweave.core.command import Result, Secret, query_file, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import one_line

from .parsing import properties
from .question import Question, asks
from .routed import BGP_FOLDER

NAME = "overweave-bgp"
UNIT = f"{NAME}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
RUN_FOLDER = f"/run/{NAME}"
SOCKET = f"{RUN_FOLDER}/bird.ctl"
CONFIG, PACKAGES = f"{BGP_FOLDER}/bird.conf", f"{BGP_FOLDER}/packages"
ESTABLISHED = "Established"
_PATH = "PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin\n"
_HOST = f"""{_PATH}\
systemctl show {UNIT} -p UnitFileState,SubState
ours=$(systemctl show {UNIT} -p MainPID --value)
for pid in $(grep -slxE 'bird6?|bgpd|zebra|gobgpd' /proc/[0-9]*/comm | cut -d / -f 3); do
  # One in a container has a network of its own.
  [ "$pid" != "$ours" ] && [ "/proc/$pid/ns/net" -ef /proc/self/ns/net ] &&
    sed 's/^/daemon /' "/proc/$pid/comm"
done
for unit in bird frr bgpd gobgpd; do
  [ "$(systemctl is-enabled $unit.service 2> /dev/null)" != enabled ] || echo "daemon $unit"
done
ss -Hltnp 'sport = :{BGP_PORT}' | grep -v "pid=$ours," | sed 's/.*(("\\([^"]*\\)".*/daemon \\1/'
ss -Htn state established '( sport = :{BGP_PORT} or dport = :{BGP_PORT} )' | awk '{{ print "peer", $4 }}'
bird --version 2>&1 | sed -n 's/^BIRD version v*/Bird=/p'
[ ! -e {PACKAGES} ] || echo Packages=yes
[ -e /etc/firewalld/policies/docker-forwarding.xml ] || ! systemctl --quiet is-active firewalld ||
  echo "Firewalld=$(firewall-cmd --version)"
"""
_ROUTES = f'{_PATH}for to; do echo "$to $(ip -o route get "$to" 2> /dev/null)"; done'


@frozen
class NextHop:
    """``router`` is "" for an address on the link."""

    interface: str
    router: str = ""


@frozen
class BgpFacts:
    """``config`` and ``unit`` are the texts of our files, and ``sessions`` has BIRD's state of each by
    its `session_name`.

    - ``version`` is that of the host's BIRD, "" without one. ``has_packages``: Overweave has installed it.
    - ``daemon`` names another routing daemon that runs, or starts at boot.
    - ``peers`` have a BGP connection with any program on the host.
    - ``hops`` has those of the addresses that were asked for to which the host has a route.
    - ``rejects``: firewalld runs, and forwards nothing into Docker's zone.
    """

    config: Secret | None = None
    unit: str = ""
    runs: bool = False
    enabled: bool = False
    sessions: Mapping[str, str] = field(default_factory=dict)
    version: str = ""
    has_packages: bool = False
    daemon: str = ""
    peers: frozenset[str] = frozenset()
    hops: Mapping[str, NextHop] = field(default_factory=dict)
    rejects: bool = False

    @property
    def there(self) -> bool:
        return bool(self.config or self.unit)

    @property
    def is_foreign(self) -> bool:
        """Whether the host's BGP is left to its own daemon. A later one does not end our sessions."""
        return bool(self.daemon) and not self.there

    @property
    def password(self) -> Secret | None:
        found = re.search(r'password "([ !#-~]+)";', self.config.reveal() if self.config else "")
        return Secret(found[1]) if found else None


def session_name(address: str) -> str:
    return "overweave_" + re.sub(r"\W", "_", address)


@asks(query_file(f'{_PATH}timeout 10 birdc -s "$1" show protocols | head -c 65536', SOCKET))
def sessions(listed: Result) -> dict[str, str]:
    lines = re.findall(r"^(\w+) +BGP +\S+ +(\S+) +\S+ *(.*)", listed.stdout, re.MULTILINE)
    return {
        name: one_line(", ".join(re.split(r"  +", info.strip())) or state, 100) for name, state, info in lines
    }


def down(states: Mapping[str, str], routers: Sequence[str]) -> dict[str, str]:
    """The state of each session that is not established, by the router's address."""
    found = {address: states.get(session_name(address), "BIRD does not have it") for address in routers}
    return {address: state for address, state in found.items() if not state.startswith(ESTABLISHED)}


def question(addresses: Sequence[str]) -> Question[BgpFacts]:
    def parse(results: Sequence[Result]) -> BgpFacts:
        config, unit, host, routes = (result.stdout for result in results[:4])
        known = properties(host)
        peers = re.findall(r"^peer \[?(?:::ffff:)?([0-9a-f.:]+?)\]?(?:%\S+)?:\d+$", host, re.MULTILINE)
        return BgpFacts(
            config=Secret(config) if config else None,
            unit=unit,
            runs=known.get("SubState") == "running",
            enabled=known.get("UnitFileState") == "enabled",
            sessions=sessions.parse(results[4:]),
            version=one_line(known.get("Bird", ""), 20),
            has_packages="Packages" in known,
            daemon=one_line(min(re.findall(r"^daemon (.+)", host, re.MULTILINE), default=""), 20),
            peers=frozenset(peers),
            hops=_hops(routes),
            # Before 1.0, a zone's own target was enough.
            rejects=not known.get("Firewalld", "0.").startswith("0."),
        )

    files = (query_file('head -c 65536 "$1"', path, private=path == CONFIG) for path in (CONFIG, UNIT_FILE))
    return Question(
        (*files, query_script(_HOST), query_script(_ROUTES, *addresses), *sessions.queries), parse
    )


def _hops(text: str) -> dict[str, NextHop]:
    lines = re.findall(r"^(\S+) .*?(?: via (?:inet6 )?([0-9a-f.:]+))? dev (\S+) ", text, re.MULTILINE)
    return {to: NextHop(name, via) for to, via, name in lines if INTERFACE.fullmatch(name) and name != "lo"}
