"""Can there be an encrypted tunnel between the hosts?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from overweave.core.findings import Finding, error, warning
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.free_subnets import known
from overweave.overlay.tunnel.connections import Pair, connections
from overweave.overlay.tunnel.phases import missing_packages
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.survey import Survey
from overweave.remote.facts.tunnel import FOLDER, MANAGERS, UNIT, UNIT_FILE

from .directions import arrows
from .firewall_tunnel import cut_by_rules


def tools(facts: FleetFacts) -> list[Finding]:
    """Hosts that have no WireGuard, and can't get it."""
    if facts.fleet.tunnel is None:
        return []
    findings = []
    for name in facts.fleet.names:
        has = facts.hosts[name].tunnel.tools
        packages = missing_packages(has)
        if not has.kernel and not has.device:
            findings.append(
                error(
                    "tunnel.kernel",
                    "its kernel has no WireGuard, and no /dev/net/tun for the program that does the same",
                    fix="`modprobe wireguard`, which Linux has since 5.6; if there is no such module, "
                    "install those of the running kernel",
                    host=name,
                )
            )
        elif packages and not has.manager:
            findings.append(
                error(
                    "tunnel.packages",
                    f"{' and '.join(packages)} can't be installed: there is none of {', '.join(MANAGERS)}",
                    fix="install it yourself, then try again",
                    host=name,
                )
            )
        elif why := facts.survey.uninstallable.get(name) if facts.survey else None:
            findings.append(
                error(
                    "tunnel.packages",
                    f"{' and '.join(packages)} can't be installed: {why}",
                    fix=f"see `{has.manager} install {' '.join(packages)}` on the host",
                    host=name,
                )
            )
    return findings


def port(facts: FleetFacts) -> list[Finding]:
    """Hosts where another program has the port of the tunnel."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or facts.survey is None or facts.pairs is None:
        return []
    findings = {}
    for name, end in facts.pairs.ends.items():
        running = facts.hosts[name].tunnel.running
        for taken in end.taken:
            ours = running is not None and running.port == tunnel.port
            if taken.port.protocol != "udp" or taken.port.number != tunnel.port or ours:
                continue
            who = f"{taken.process} (pid {taken.pid})" if taken.process else "another tunnel of the kernel"
            findings[name] = error(
                "tunnel.port",
                f"{taken.port} is taken by {who}",
                fix="choose another port for the tunnel in the inventory, as in "
                f"`underlay: {{port: {tunnel.port + 1}}}`",
                host=name,
            )
    return list(findings.values())


def range_(facts: FleetFacts) -> list[Finding]:
    """Whether the range of the tunnel covers anything else."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or tunnel.subnet is None:
        return []
    remove = "remove `subnet:` below `underlay:`: Overweave then chooses a free range"
    settings = [(name, facts.hosts[name].tunnel.settings) for name in facts.fleet.names]
    there = next(((name, s) for name, s in settings if s), None)
    if there:
        name, own = there
        if own.address.network == tunnel.subnet:
            return []
        return [
            error(
                "tunnel.range",
                f"its tunnel has the range {own.address.network}, and the inventory wants {tunnel.subnet}",
                fix="remove `subnet:` below `underlay:`, or run `fab destroy-overlay` first",
                host=name,
            )
        ]
    if tunnel.subnet.overlaps(facts.fleet.network.subnet):
        network = facts.fleet.network
        seen = f"the tunnel's range {tunnel.subnet} overlaps {network.subnet} of network {network.name}"
        return [error("tunnel.range", seen, fix=remove)]
    covered = next((k for k in known(facts) if not k.wide and k.subnet.overlaps(tunnel.subnet)), None)
    if covered is None:
        return []
    seen = f"the tunnel's range {tunnel.subnet} covers {covered.subnet}: {covered.why}"
    return [error("tunnel.range", seen, matters="hosts would not reach what is there", fix=remove)]


def endpoints(facts: FleetFacts) -> list[Finding]:
    """Endpoints in the inventory that hosts can't look up."""
    return [
        error(
            "tunnel.endpoint",
            f"it finds no address for {', '.join(names)}",
            matters="`endpoint:` in the inventory says that other hosts are there",
            fix=f"correct it, or see `getent hosts {names[0]}` on the host",
            host=name,
        )
        for name, names in (facts.survey.unresolved if facts.survey else {}).items()
    ]


def ways(facts: FleetFacts) -> list[Finding]:
    """Pairs of hosts that have no path to each other, not even through a third one."""
    tunnel = facts.fleet.tunnel
    if tunnel is None or facts.survey is None:
        return []
    findings = [
        warning(
            "tunnel.measured",
            f"the path to and from it was not measured: {why}",
            matters="a firewall between the hosts would be seen only when they don't greet each other",
            host=name,
        )
        for name, why in facts.survey.unmeasured.items()
    ]
    wanted = connections(facts)
    findings += _relayed(facts.survey, wanted.relayed, tunnel.port)
    explained = cut_by_rules(facts) if wanted.cut_off else ()
    if cut_off := tuple(pair for pair in wanted.cut_off if pair not in explained):
        findings.append(
            error(
                "tunnel.ways",
                f"UDP {tunnel.port} passes in neither direction between {_pairs(cut_off)}",
                matters="and no other host reaches both, which could pass on their packets",
                fix=f"let firewalls pass UDP {tunnel.port} to {_targets(facts, cut_off)}; if a router "
                "forwards a port to a host, name it in the inventory: `endpoint: HOST:PORT`",
            )
        )
    return findings


def _relayed(survey: Survey, relayed: Mapping[Pair, str], port: int) -> Iterator[Finding]:
    """Pairs that go through a third host, although others reach both: no router is between them."""
    reached = {to for _, to in survey.reached}
    for (a, b), relay in relayed.items():
        if {a, b} <= reached:
            yield warning(
                "tunnel.relayed",
                f"UDP {port} passes in neither direction to {b}: {relay} passes on their packets",
                matters="everything between them travels twice",
                fix=f"let firewalls pass UDP {port} between them",
                host=a,
            )


def _pairs(cut_off: tuple[tuple[str, str], ...]) -> str:
    return arrows(cut_off).replace(" -> ", " and ") if len(cut_off) == 1 else arrows(cut_off)


def _targets(facts: FleetFacts, cut_off: tuple[tuple[str, str], ...]) -> str:
    """The host that most of the pairs have in common, with its address."""
    name = Counter(name for pair in cut_off for name in pair).most_common(1)[0][0]
    own = underlay_addresses(facts)[0]
    return f"{name} ({own[name].address})" if name in own else name


def clones(facts: FleetFacts) -> list[Finding]:
    """Hosts with one key, of which the others see only the last that spoke."""
    by_key: dict[str, list[str]] = {}
    for name in facts.fleet.names:
        by_key.setdefault(facts.hosts[name].tunnel.key, []).append(name)
    return [
        error(
            "tunnel.key",
            f"it has the key of {names[0]}, as if it was cloned",
            matters="the others take both for one host",
            fix=f"`systemctl disable --now {UNIT}; rm -r {FOLDER} {UNIT_FILE}` there, then try again",
            host=name,
        )
        for key, names in by_key.items()
        if key
        for name in names[1:]
    ]
