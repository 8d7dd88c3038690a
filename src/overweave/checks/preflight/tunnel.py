"""Can there be an encrypted tunnel between the hosts?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.printable import to_safe_line
from overweave.fleet.networks import list_networks
from overweave.network.tunnel.connections import Pair, plan_tunnel_topology
from overweave.network.tunnel.phases import list_missing_tunnel_packages
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.network.underlay.free_subnets import list_needed_subnets
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts, TunnelSurvey
from overweave.remote.facts.installed.tunnel import FOLDER, UNIT, UNIT_FILE
from overweave.remote.packages import PACKAGE_MANAGERS, format_install_command

from .directions import format_directions
from .firewall_tunnel import find_pairs_cut_by_firewall

EPEL_8 = "https://dl.fedoraproject.org/pub/epel/epel-release-latest-8.noarch.rpm"
ELREPO_8 = "https://www.elrepo.org/elrepo-release-8.el8.elrepo.noarch.rpm"


def check_wireguard_available(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts that have no WireGuard, and can't get it."""
    if facts.fleet.tunnel is None:
        return
    for name in facts.fleet.names:
        host_tools, manager = facts.hosts[name].tunnel.tools, facts.hosts[name].package_manager
        packages = list_missing_tunnel_packages(host_tools)
        refusal = facts.machines[name].no_wireguard if name in facts.machines else ""
        if not host_tools.kernel and not host_tools.device:
            yield error(
                "tunnel.kernel",
                "its kernel has no WireGuard, and no /dev/net/tun for the program that does the same",
                fix="`modprobe wireguard`, which Linux has since 5.6; if there is no such module, "
                "install those of the running kernel",
                host=name,
            )
        elif refusal and not (host_tools.program and host_tools.device):
            yield error(
                "tunnel.kernel",
                f"its kernel has WireGuard, and refuses to use it: {to_safe_line(refusal, 200)}",
                matters="RHEL does so in FIPS mode, and modprobe.d can forbid the module",
                fix="`modprobe -v wireguard` on the host says why. If it has to stay so, use the swarm's "
                'IPsec instead of the tunnel: `network: {options: {encrypted: ""}}` in the inventory',
                host=name,
            )
        elif packages and not manager:
            yield error(
                "tunnel.packages",
                f"{' and '.join(packages)} can't be installed: "
                f"there is none of {', '.join(PACKAGE_MANAGERS)}",
                fix="install it yourself, then try again",
                host=name,
            )
        elif why := facts.survey.uninstallable.get(name) if facts.survey else None:
            yield error(
                "tunnel.packages",
                f"{' and '.join(packages)} can't be installed: {why}",
                fix=_format_install_hint(packages, manager, host_tools.release),
                host=name,
            )


def _format_install_hint(packages: Sequence[str], manager: str, kernel: str) -> str:
    """Return advice for installing WireGuard's packages by hand, given the package manager and the kernel
    release."""
    if ".el8" in kernel and "wireguard-go" in packages:
        return (
            "RHEL 8 and its relatives have no WireGuard. EPEL has the tools, and ELRepo the kernel module: "
            f"`{manager} install {EPEL_8} {ELREPO_8} && {manager} install kmod-wireguard wireguard-tools`"
        )
    return f"see `{format_install_command(manager, packages)}` on the host"


def check_tunnel_port_free(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts on which another program holds the tunnel's port."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or facts.survey is None or facts.pairs is None:
        return
    for name, end in facts.pairs.ends.items():
        running = facts.hosts[name].tunnel.running
        taken = next((t for t in end.taken if t.port == Port("udp", tunnel.port)), None)
        if taken and not (running and running.port == tunnel.port):
            holder = f"{taken.process} (pid {taken.pid})" if taken.process else "another tunnel of the kernel"
            yield error(
                "tunnel.port",
                f"{taken.port} is taken by {holder}",
                fix="choose another port for the tunnel in the inventory, as in "
                f"`underlay: {{port: {tunnel.port + 1}}}`",
                host=name,
            )


def check_tunnel_subnet(facts: FleetFacts) -> Iterator[Finding]:
    """Report a configured tunnel subnet that differs from the installed one, or overlaps another subnet."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or tunnel.subnet is None:
        return
    remove_hint = "remove `subnet:` below `underlay:`: Overweave then chooses a free range"
    existing = {
        name: settings for name in facts.fleet.names if (settings := facts.hosts[name].tunnel.settings)
    }
    subnets = ((subnet, n.name) for n in list_networks(facts) for subnet in parse_ipv4_subnets(n.subnets))
    if name := next(iter(existing), ""):
        if (current_subnet := existing[name].address.network) != tunnel.subnet:
            yield error(
                "tunnel.range",
                f"its tunnel has the range {current_subnet}, and the inventory wants {tunnel.subnet}",
                fix="remove `subnet:` below `underlay:`, or run `overweave destroy-overlay` first",
                host=name,
            )
    elif overlaps := [
        f"{subnet} of network {owner}" for subnet, owner in subnets if subnet.overlaps(tunnel.subnet)
    ]:
        seen = f"the tunnel's range {tunnel.subnet} overlaps {overlaps[0]}"
        yield error("tunnel.range", seen, fix=remove_hint)
    elif covered := next(
        (k for k in list_needed_subnets(facts) if not k.wide and k.subnet.overlaps(tunnel.subnet)), None
    ):
        seen = f"the tunnel's range {tunnel.subnet} covers {covered.subnet}: {covered.why}"
        yield error("tunnel.range", seen, matters="hosts would not reach what is there", fix=remove_hint)


def check_endpoints_resolve(facts: FleetFacts) -> Iterator[Finding]:
    """Report endpoints in the inventory whose names a host can't resolve."""
    for name, names in (facts.survey.unresolved if facts.survey else {}).items():
        yield error(
            "tunnel.endpoint",
            f"it finds no address for {', '.join(names)}",
            matters="`endpoint:` in the inventory says that other hosts are there",
            fix=f"correct it, or see `getent hosts {names[0]}` on the host",
            host=name,
        )


def check_tunnel_reachability(facts: FleetFacts) -> Iterator[Finding]:
    """Report pairs of hosts that have no path to each other, not even through a relay. Warn of unmeasured and
    relayed paths."""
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
    wanted = plan_tunnel_topology(facts)
    yield from _check_avoidable_relays(facts.survey, wanted.relayed, tunnel.port)
    explained = find_pairs_cut_by_firewall(facts) if wanted.cut_off else ()
    if cut_off := tuple(pair for pair in wanted.cut_off if pair not in explained):
        between = " and ".join(cut_off[0]) if len(cut_off) == 1 else format_directions(cut_off)
        yield error(
            "tunnel.ways",
            f"UDP {tunnel.port} passes in neither direction between {between}",
            matters="and no other host reaches both, which could relay their packets",
            fix=f"let firewalls pass UDP {tunnel.port} to {_format_most_affected_host(facts, cut_off)}; "
            "if a router forwards a port to a host, name it in the inventory: `endpoint: HOST:PORT`",
        )


def _check_avoidable_relays(
    survey: TunnelSurvey, relayed: Mapping[Pair, str], port: int
) -> Iterator[Finding]:
    """Warn of host pairs whose tunnel traffic goes through a third host although both accept connections from
    others, so that NAT can't be the reason."""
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


def _format_most_affected_host(facts: FleetFacts, cut_off: tuple[tuple[str, str], ...]) -> str:
    """Return "name (address)" for the host that occurs most often in ``cut_off``, the pairs of hosts that
    can't reach each other."""
    name = Counter(name for pair in cut_off for name in pair).most_common(1)[0][0]
    underlay = choose_underlay_addresses(facts)[0]
    return f"{name} ({underlay[name].address})" if name in underlay else name


def check_unique_tunnel_keys(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts that share a WireGuard key. The others see only the one that last sent a packet."""
    by_key = group_by_key((key, name) for name in facts.fleet.names if (key := facts.hosts[name].tunnel.key))
    for first, *others in by_key.values():
        for name in others:
            yield error(
                "tunnel.key",
                f"it has the key of {first}, as if it was cloned",
                matters="the others take both for one host",
                fix=f"`systemctl disable --now {UNIT}; rm -r {FOLDER} {UNIT_FILE}` there, then try again",
                host=name,
            )
