"""Asks the kernel how it routes an IPv4 packet, and finds the entry that makes it refuse one."""

from __future__ import annotations

import re
from ipaddress import ip_address, ip_network

from overweave.agent.linux.commands import run_command
from overweave.agent.model.records import Route
from overweave.agent.routed.drift import read_command_output
from overweave.agent.routed.run_files import read_run_file

PROTOCOL_NUMBERS = {"tcp": "6", "udp": "17"}
"""Without /etc/protocols, `ip` knows only the numbers."""
ACTION_BY_ERROR = {
    "Invalid argument": "blackhole",
    "Permission denied": "prohibit",
    "No route to host": "unreachable",
    "Network is unreachable": "unreachable",
}
REVERSE_PATH_ERRORS = ("Invalid cross-device link", "Invalid argument")
"""Newer kernels give the second one."""


def look_up_route(source: str, target: str, protocol: str, port: int, incoming: str) -> Route:
    """Return the route of a packet that arrives by the interface ``incoming``; "" for the namespace's own."""
    query = (target, "ipproto", PROTOCOL_NUMBERS[protocol], "dport", str(port))
    arrival = ("from", source, "iif", incoming) if incoming else ()
    packet = {"from": source, "to": target, "ipproto": protocol, "dport": str(port), "iif": incoming or "lo"}
    try:
        chosen = run_command("ip", "route", "get", *query, *arrival)
    except OSError as e:
        return Route(refusal=_explain_refusal(str(e), packet))
    fields = _parse_fields(chosen)
    return Route(
        fields.get("dev", ""),
        fields.get("via", "") if "inet6" not in fields else "",
        fields.get("src", source),
        " ".join(read_command_output("ip", "route", "get", "fibmatch", *query, *arrival).split())[:200],
        _find_blocking_policy({**packet, "from": fields.get("src", source)}),
        int(mtu[1]) if (mtu := re.search(r" mtu (?:lock )?(\d+)", chosen)) else 0,
    )


def _explain_refusal(error: str, packet: dict[str, str]) -> str:
    """Name the rule or route that gives this error for the packet; "" if none is found."""
    if error.endswith(REVERSE_PATH_ERRORS) and _fails_reverse_path_filter(packet["from"], packet["iif"]):
        return f"the strict rp_filter of {packet['iif']}, which is not the way back to {packet['from']},"
    if not (action := ACTION_BY_ERROR.get(error.rpartition(": ")[2])):
        return ""
    for rule in _list_lines("rule"):
        if action in rule.split() and _matches_selector(rule, packet):
            return f"the routing rule `{rule}`"
    routes = _list_lines("route", "show", "table", "all", "match", packet["to"])
    # The most specific route comes last.
    if refusing := [route for route in routes if route.startswith(action)]:
        return f"the route `{refusing[-1]}`"
    return "the missing default route" if error.endswith("Network is unreachable") else ""


def _fails_reverse_path_filter(source: str, interface: str) -> bool:
    """Return whether an interface filters strictly, and the route back to a source leaves by another one."""
    files = (f"/proc/sys/net/ipv4/conf/{name}/rp_filter" for name in ("all", interface))
    if interface == "lo" or max(read_run_file(file).strip() for file in files) != "1":
        return False
    return _parse_fields(read_command_output("ip", "route", "get", source)).get("dev", interface) != interface


def _find_blocking_policy(packet: dict[str, str]) -> str:
    """Name the IPsec policy that keeps the packet from leaving; "" if there is none."""
    policies = (
        line for line in _list_lines("xfrm", "policy") if " dir out " in line and " mark " not in line
    )
    ends = {"src": packet["from"], "dst": packet["to"], "proto": packet["ipproto"], "dport": packet["dport"]}
    matching = [policy for policy in policies if _matches_selector(policy.partition(" dir ")[0], ends)]
    first = min(matching, key=lambda policy: int(_parse_fields(policy).get("priority", 0)), default="")
    return f"the IPsec policy `{first}`" if "action block" in first else ""


def _list_lines(*words: str) -> list[str]:
    lines = read_command_output("ip", "-4", "-oneline", *words).splitlines()
    return [" ".join(line.replace("\\", " ").split())[:300] for line in lines]


def _parse_fields(line: str) -> dict[str, str]:
    """Map each word of a line of `ip` to the word after it."""
    words = line.split()
    return dict(zip(words, words[1:]))


def _matches_selector(selector: str, packet: dict[str, str]) -> bool:
    def matches_value(wanted: str, value: str) -> bool:
        if re.fullmatch(r"\d+(\.\d+){3}(/\d+)?", wanted):
            return ip_address(value) in ip_network(wanted, False)
        if value.isdigit() and (ports := re.fullmatch(r"(\d+)-(\d+)", wanted)):
            return int(ports[1]) <= int(value) <= int(ports[2])
        return wanted.replace("ipproto-", "") in ("all", value, PROTOCOL_NUMBERS.get(value))

    fields = _parse_fields(selector)
    matches = all(matches_value(fields[key], value) for key, value in packet.items() if key in fields)
    return matches != ("not" in fields)
