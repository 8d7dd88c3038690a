"""The packet filters of a routed network: only its containers, its hosts and the networks that BGP admits
reach its containers.

There are two layers, since `nft flush ruleset` removes the first. The second is IPsec policies that block,
which no firewall touches. They let in what comes from the range, and what the first layer has marked.
"""

from __future__ import annotations

from .routed_bgp import matches, of_family
from .routed_config import BRIDGE, FLANNEL, GUARD_TABLE, MARK, POLICY_TABLE, VNI, VXLAN, Config

ALLOW, BLOCK = VNI, VNI + 1
"""Priorities of the IPsec policies, by which they are found again."""
OWN_CHAIN = "overweave-routed"
"""Our chain of iptables. Comments can't mark our rules: a kernel may lack their module, and nft 1.1.7 lists
them in a form that it can't load."""


def table(config: Config) -> str:
    mark = f"meta mark set meta mark | {MARK:#x}"
    ours = f'{{ "{BRIDGE}", "{config.device}" }}'
    not_local = f'iifname != {{ "lo", "{BRIDGE}" }}'
    marking, forged, forward, arriving, leaving, nat = ([""] for _ in range(6))
    for ip, whole, own, gateway in zip(
        ("ip", "ip6"), config.ranges, config.slices(config.number), config.gateways(config.number)
    ):
        bgp = matches(config.bgp, config.number, whole, (member.address for member in config.members))
        if bgp.arriving:
            marking += [f"{bgp.arriving} {ip} daddr {own} {mark}"]
            forward += [f"{bgp.arriving} {ip} daddr {own} accept"]
            # Unlike `accept`, this keeps later chains from masquerading.
            nat += [f"{ip} saddr {own} {bgp.leaving} snat {ip} to {ip} saddr"]
        if bgp.to_router:
            # A container could announce routes in the name of its host.
            forged += [f'iifname "{BRIDGE}" {bgp.to_router} drop']
        marking += [f"{ip} daddr {own} ct {it} {mark}" for it in ("status dnat", "state established,related")]
        forged += [f'iifname "{BRIDGE}" oifname != "{BRIDGE}" {ip} saddr != {own} drop']
        forward += [f"iifname {ours} {ip} saddr {whole} accept", f"{ip} daddr {whole} drop"]
        arriving += [
            f"{not_local} {ip} {end} ct state new drop" for end in (f"saddr {whole}", f"daddr {gateway}")
        ]
        leaving += [f'{ip} daddr {whole} oifname != {{ "lo", "{BRIDGE}", "{config.device}" }} drop']
        nat += [f'{ip} saddr {own} {ip} daddr != {whole} oifname != "{BRIDGE}" masquerade']
    if config.mode == FLANNEL:
        # The range has other users, and the first address of each subnet is that of flannel's own interface.
        own, gateway = config.slices(config.number)[0], config.gateways(config.number)[0]
        subnets = (config.slices(member.number)[0] for member in config.members)
        fleet = f"{{ {', '.join(f'{one[1]}-{one[-1]}' for one in subnets)} }}"
        # Only flannel's routes say by which interface another subnet arrives.
        marking += [f"ip saddr {config.subnet} ip daddr {fleet} fib saddr . iif oif missing drop"]
        forward, leaving = [f"ip saddr {config.subnet} accept", f"ip daddr {fleet} drop"], []
        arriving = [
            f"{not_local} ip {end} ct state new drop" for end in (f"saddr {fleet}", f"daddr {gateway}")
        ]
        # Those routes name no source, and a policy knows a host by its gateway.
        nat += [f"ip daddr {fleet} ip daddr != {own} fib saddr type local snat ip to {gateway}"]
        # In a VXLAN frame of its own, a container could take any address.
        frames = f'iifname "{BRIDGE}" udp dport {config.port}'
        arriving += [f"{frames} drop"]
        forged += [f"{frames} ip daddr != {fleet} drop"]
    if config.mode == VXLAN:
        # Only our VNI: preflight measures the port with another one, also from hosts that are yet to join.
        frames = f"udp dport {config.port} @th,96,24 {VNI}"
        ip = "ip6" if ":" in config.own.address else "ip"
        hosts = ", ".join(member.address for member in config.members)
        arriving += [f'{frames} iifname "{BRIDGE}" drop', f"{frames} {ip} saddr != {{ {hosts} }} drop"]
        # A container's frames would leave with the address of its host.
        forged += [f"{frames} drop"]
    replies = ["ct state established,related accept", "ct status dnat accept"]
    bridged = f'iifname "{BRIDGE}" oifname "{BRIDGE}" accept'
    chains = {
        "to_slice": ("filter hook prerouting priority -90", marking),
        "passing": ("filter hook forward priority -10", [*forged, *replies, bridged, *forward]),
        "to_host": ("filter hook input priority -10", arriving),
        # Preflight marks the packets with which it tries direct routes.
        "no_leak": ("filter hook postrouting priority 0", [f"meta mark & {MARK:#x} != 0 accept", *leaving]),
        "to_outside": ("nat hook postrouting priority 99", nat),
    }
    return replacing(GUARD_TABLE, [chain(name, rules, kind) for name, (kind, rules) in chains.items()])


def chain(name: str, rules: list[str], kind: str = "") -> str:
    head = [f"type {kind};"] if kind else []
    return "\n".join((f"chain {name} {{", *head, *filter(None, rules), "}"))


def replacing(name: str, parts: list[str]) -> str:
    """One transaction, so that no packet meets half of a table."""
    return "\n".join((removing(name), f"table inet {name} {{", *parts, "}\n"))


def removing(name: str, family: str = "inet") -> str:
    return f"add table {family} {name}\ndelete table {family} {name}\n"


def removing_policy() -> str:
    return removing(POLICY_TABLE) + removing(POLICY_TABLE, "bridge")


def policies(config: Config) -> dict[str, str]:
    """The action of each IPsec policy, by its selector. Those that allow come first."""
    anywhere = list(zip(("0.0.0.0/0", "::/0"), config.guarded))
    allowed = [f"src {whole} dst {to} dir fwd" for whole, to in zip(config.ranges, config.guarded)]
    allowed += [f"src {any_} dst {whole} dir fwd mark {MARK:#x} mask {MARK:#x}" for any_, whole in anywhere]
    blocked = {
        f"src {any_} dst {whole} dir fwd": f"action block priority {BLOCK}" for any_, whole in anywhere
    }
    return {**dict.fromkeys(allowed, f"action allow priority {ALLOW}"), **blocked}


def openings(config: Config, at: int) -> list[str]:
    """The rules of `OWN_CHAIN`, as `-S` prints them. No table of ours can overrule the DROP policy that an
    engine gives to FORWARD."""
    whole, guarded = config.ranges[at], config.guarded[at]
    sources = dict.fromkeys((whole, *of_family(config.bgp.admitted if config.bgp else (), whole)))
    senders = ("" if source.endswith("/0") else f"-s {source} " for source in sources)
    return [f"{OWN_CHAIN} {sender}-d {guarded} -j ACCEPT" for sender in senders]


def zones(config: Config | None) -> dict[str, tuple[str, ...]]:
    """Sources of firewalld, by zone. It forwards from anywhere into Docker's zone. To trust the admitted
    networks instead would open the host itself to them. Who trusts flannel's range is not ours to say."""
    announced = config.slices(config.number) if config and config.bgp else ()
    trusted = config.ranges if config and config.mode != FLANNEL else ()
    return {"trusted": trusted, "docker": tuple(map(str, announced))}
