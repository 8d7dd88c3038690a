"""A host's part in BGP: our BIRD and its sessions, other routing daemons, and the routes to the routers."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import field

from overweave.agent.model.routed_bgp import BGP_PORT, INTERFACE_NAME
from overweave.core.command import CommandResult, Secret, query_file, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.parsing import parse_properties
from overweave.remote.facts.base.question import Question, define_question
from overweave.remote.facts.system.unit_state import STATE_PROPERTIES, parse_unit_state

from .routed import BGP_FOLDER

NAME = "overweave-bgp"
UNIT = f"{NAME}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
RUN_FOLDER = f"/run/{NAME}"
SOCKET = f"{RUN_FOLDER}/bird.ctl"
CONFIG, PACKAGES = f"{BGP_FOLDER}/bird.conf", f"{BGP_FOLDER}/packages"
ESTABLISHED = "Established"
_EXTEND_PATH = "PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin\n"
_HOST_STATE_SCRIPT = f"""{_EXTEND_PATH}\
systemctl show {UNIT} -p {STATE_PROPERTIES}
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
_ROUTE_LOOKUP_SCRIPT = f'{_EXTEND_PATH}for to; do echo "$to $(ip -o route get "$to" 2> /dev/null)"; done'


@frozen
class NextHop:
    """The interface and the gateway by which a host reaches an address. ``router`` is empty for an address on
    the link."""

    interface: str
    router: str = ""


@frozen
class BgpFacts:
    """The state of BGP, and of the BIRD routing daemon, on one host.

    - ``config``, ``unit``: the texts of Overweave's BIRD configuration and systemd unit.
    - ``sessions``: the state of each BGP session, by the name from `make_bgp_session_name`.
    - ``version``: the installed BIRD's version; "" without BIRD.
    - ``has_packages``: whether Overweave installed BIRD.
    - ``daemon``: the name of a routing daemon, other than Overweave's, that runs or starts at boot.
    - ``peers``: the addresses that have a BGP connection with any program on the host.
    - ``hops``: the next hop to each queried address, if the host has a route to it.
    - ``rejects``: whether firewalld runs and forwards nothing into Docker's zone.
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
        """Whether the host has Overweave's BIRD configuration or unit."""
        return bool(self.config or self.unit)

    @property
    def is_foreign(self) -> bool:
        """Whether BGP is left to a routing daemon that Overweave did not set up.

        False while Overweave's own BIRD is set up, so that a daemon installed later does not end our
        sessions.
        """
        return bool(self.daemon) and not self.there

    @property
    def password(self) -> Secret | None:
        """The BGP session password in the installed configuration, if it has one."""
        found = re.search(r'password "([ !#-~]+)";', self.config.reveal() if self.config else "")
        return Secret(found[1]) if found else None


def make_bgp_session_name(address: str) -> str:
    """Return the name of BIRD's protocol instance for the router at this address."""
    return "overweave_" + re.sub(r"\W", "_", address)


@define_question(query_file(f'{_EXTEND_PATH}timeout 10 birdc -s "$1" show protocols | head -c 65536', SOCKET))
def sessions_question(listed: CommandResult) -> dict[str, str]:
    """Read the state of each BGP session from BIRD, by the session's name."""
    lines = re.findall(r"^(\w+) +BGP +\S+ +(\S+) +\S+ *(.*)", listed.stdout, re.MULTILINE)
    return {
        name: to_safe_line(", ".join(re.split(r"  +", info.strip())) or state, 100)
        for name, state, info in lines
    }


def find_down_sessions(states: Mapping[str, str], routers: Sequence[str]) -> dict[str, str]:
    """Return the state of each session that is not established, by the router's address."""
    state_by_router = {
        address: states.get(make_bgp_session_name(address), "BIRD does not have it") for address in routers
    }
    return {address: state for address, state in state_by_router.items() if not state.startswith(ESTABLISHED)}


def question(addresses: Sequence[str]) -> Question[BgpFacts]:
    """Build the queries and the parser for a host's BGP state and its routes to ``addresses``."""

    def parse_bgp_facts(results: Sequence[CommandResult]) -> BgpFacts:
        config, unit, host, routes = (result.stdout for result in results[:4])
        values, state = parse_properties(host), parse_unit_state(host)
        peers = re.findall(r"^peer \[?(?:::ffff:)?([0-9a-f.:]+?)\]?(?:%\S+)?:\d+$", host, re.MULTILINE)
        return BgpFacts(
            config=Secret(config) if config else None,
            unit=unit,
            runs=state.sub_state == "running",
            enabled=state.enabled,
            sessions=sessions_question.parse(results[4:]),
            version=to_safe_line(values.get("Bird", ""), 20),
            has_packages="Packages" in values,
            daemon=to_safe_line(min(re.findall(r"^daemon (.+)", host, re.MULTILINE), default=""), 20),
            peers=frozenset(peers),
            hops=_parse_next_hops(routes),
            # Before 1.0, a zone's own target was enough.
            rejects=not values.get("Firewalld", "0.").startswith("0."),
        )

    files = (query_file('head -c 65536 "$1"', path, private=path == CONFIG) for path in (CONFIG, UNIT_FILE))
    return Question(
        (
            *files,
            query_script(_HOST_STATE_SCRIPT),
            query_script(_ROUTE_LOOKUP_SCRIPT, *addresses),
            *sessions_question.queries,
        ),
        parse_bgp_facts,
    )


def _parse_next_hops(text: str) -> dict[str, NextHop]:
    """Parse the output of `ip route get` into the interface and gateway for each destination."""
    lines = re.findall(r"^(\S+) .*?(?: via (?:inet6 )?([0-9a-f.:]+))? dev (\S+) ", text, re.MULTILINE)
    return {
        to: NextHop(name, via) for to, via, name in lines if INTERFACE_NAME.fullmatch(name) and name != "lo"
    }
