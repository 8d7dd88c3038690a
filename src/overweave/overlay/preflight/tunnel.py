"""Can there be an encrypted tunnel between the hosts?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.free_subnets import known
from overweave.overlay.tunnel.connections import Pair, connections
from overweave.overlay.tunnel.phases import missing_packages
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts, Survey
from overweave.remote.facts.tunnel import FOLDER, UNIT, UNIT_FILE
from overweave.remote.packages import MANAGERS, install_command

from .directions import arrows
from .firewall_tunnel import cut_by_rules

EPEL_8 = "https://dl.fedoraproject.org/pub/epel/epel-release-latest-8.noarch.rpm"
ELREPO_8 = "https://www.elrepo.org/elrepo-release-8.el8.elrepo.noarch.rpm"


def tools(facts: FleetFacts) -> Iterator[Finding]:
    """Hosts that have no WireGuard, and can't get it."""
    if facts.fleet.tunnel is None:
        return
    for name in facts.fleet.names:
        has, manager = facts.hosts[name].tunnel.tools, facts.hosts[name].package_manager
        packages = missing_packages(has)
        refusal = facts.machines[name].no_wireguard if name in facts.machines else ""
        if not has.kernel and not has.device:
            yield error(
                "tunnel.kernel",
                "its kernel has no WireGuard, and no /dev/net/tun for the program that does the same",
                fix="`modprobe wireguard`, which Linux has since 5.6; if there is no such module, "
                "install those of the running kernel",
                host=name,
            )
        elif refusal and not (has.program and has.device):
            yield error(
                "tunnel.kernel",
                f"its kernel has WireGuard, and refuses to use it: {one_line(refusal, 200)}",
                matters="RHEL does so in FIPS mode, and modprobe.d can forbid the module",
                fix="`modprobe -v wireguard` on the host says why. If it has to stay so, use the swarm's "
                'IPsec instead of the tunnel: `network: {options: {encrypted: ""}}` in the inventory',
                host=name,
            )
        elif packages and not manager:
            yield error(
                "tunnel.packages",
                f"{' and '.join(packages)} can't be installed: there is none of {', '.join(MANAGERS)}",
                fix="install it yourself, then try again",
                host=name,
            )
        elif why := facts.survey.uninstallable.get(name) if facts.survey else None:
            yield error(
                "tunnel.packages",
                f"{' and '.join(packages)} can't be installed: {why}",
                fix=_how_to_get(packages, manager, has.release),
                host=name,
            )


def _how_to_get(packages: Sequence[str], manager: str, kernel: str) -> str:
    if ".el8" in kernel and "wireguard-go" in packages:
        return (
            "RHEL 8 and its relatives have no WireGuard. EPEL has the tools, and ELRepo the kernel module: "
            f"`{manager} install {EPEL_8} {ELREPO_8} && {manager} install kmod-wireguard wireguard-tools`"
        )
    return f"see `{install_command(manager, packages)}` on the host"


def port(facts: FleetFacts) -> Iterator[Finding]:
    """Hosts where another program has the port of the tunnel."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or facts.survey is None or facts.pairs is None:
        return
    for name, end in facts.pairs.ends.items():
        running = facts.hosts[name].tunnel.running
        taken = next((t for t in end.taken if t.port == Port("udp", tunnel.port)), None)
        if taken and not (running and running.port == tunnel.port):
            who = f"{taken.process} (pid {taken.pid})" if taken.process else "another tunnel of the kernel"
            yield error(
                "tunnel.port",
                f"{taken.port} is taken by {who}",
                fix="choose another port for the tunnel in the inventory, as in "
                f"`underlay: {{port: {tunnel.port + 1}}}`",
                host=name,
            )


def range_(facts: FleetFacts) -> Iterator[Finding]:
    """Whether the range of the tunnel covers anything else."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or tunnel.subnet is None:
        return
    remove = "remove `subnet:` below `underlay:`: Overweave then chooses a free range"
    existing = {name: own for name in facts.fleet.names if (own := facts.hosts[name].tunnel.settings)}
    network = facts.fleet.network
    if name := next(iter(existing), ""):
        if (has := existing[name].address.network) != tunnel.subnet:
            yield error(
                "tunnel.range",
                f"its tunnel has the range {has}, and the inventory wants {tunnel.subnet}",
                fix="remove `subnet:` below `underlay:`, or run `fab destroy-overlay` first",
                host=name,
            )
    elif tunnel.subnet.overlaps(network.subnet):
        seen = f"the tunnel's range {tunnel.subnet} overlaps {network.subnet} of network {network.name}"
        yield error("tunnel.range", seen, fix=remove)
    elif covered := next((k for k in known(facts) if not k.wide and k.subnet.overlaps(tunnel.subnet)), None):
        seen = f"the tunnel's range {tunnel.subnet} covers {covered.subnet}: {covered.why}"
        yield error("tunnel.range", seen, matters="hosts would not reach what is there", fix=remove)


def endpoints(facts: FleetFacts) -> Iterator[Finding]:
    """Endpoints in the inventory that hosts can't look up."""
    for name, names in (facts.survey.unresolved if facts.survey else {}).items():
        yield error(
            "tunnel.endpoint",
            f"it finds no address for {', '.join(names)}",
            matters="`endpoint:` in the inventory says that other hosts are there",
            fix=f"correct it, or see `getent hosts {names[0]}` on the host",
            host=name,
        )


def reachability(facts: FleetFacts) -> Iterator[Finding]:
    """Pairs of hosts that have no path to each other, not even through a third one."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or facts.survey is None:
        return
    for name, why in facts.survey.unmeasured.items():
        yield warning(
            "tunnel.measured",
            f"the path to and from it was not measured: {why}",
            matters="a firewall between the hosts would be seen only when their handshake fails",
            host=name,
        )
    wanted = connections(facts)
    yield from _relayed(facts.survey, wanted.relayed, tunnel.port)
    explained = cut_by_rules(facts) if wanted.cut_off else ()
    if cut_off := tuple(pair for pair in wanted.cut_off if pair not in explained):
        between = " and ".join(cut_off[0]) if len(cut_off) == 1 else arrows(cut_off)
        yield error(
            "tunnel.ways",
            f"UDP {tunnel.port} passes in neither direction between {between}",
            matters="and no other host reaches both, which could relay their packets",
            fix=f"let firewalls pass UDP {tunnel.port} to {_targets(facts, cut_off)}; if a router "
            "forwards a port to a host, name it in the inventory: `endpoint: HOST:PORT`",
        )


def _relayed(survey: Survey, relayed: Mapping[Pair, str], port: int) -> Iterator[Finding]:
    """Pairs that go through a third host, although others reach both: no router is between them."""
    reached = {to for _, to in survey.reached}
    for (a, b), relay in relayed.items():
        if {a, b} <= reached:
            yield warning(
                "tunnel.relayed",
                f"UDP {port} passes in neither direction to {b}: {relay} relays their packets",
                matters="everything between them travels twice",
                fix=f"let firewalls pass UDP {port} between them",
                host=a,
            )


def _targets(facts: FleetFacts, cut_off: tuple[tuple[str, str], ...]) -> str:
    """The host that most of the pairs have in common, with its address."""
    name = Counter(name for pair in cut_off for name in pair).most_common(1)[0][0]
    own = underlay_addresses(facts)[0]
    return f"{name} ({own[name].address})" if name in own else name


def clones(facts: FleetFacts) -> Iterator[Finding]:
    """Hosts with one key, of which the others see only the last that sent a packet."""
    by_key = grouped((key, name) for name in facts.fleet.names if (key := facts.hosts[name].tunnel.key))
    for first, *others in by_key.values():
        for name in others:
            yield error(
                "tunnel.key",
                f"it has the key of {first}, as if it was cloned",
                matters="the others take both for one host",
                fix=f"`systemctl disable --now {UNIT}; rm -r {FOLDER} {UNIT_FILE}` there, then try again",
                host=name,
            )
