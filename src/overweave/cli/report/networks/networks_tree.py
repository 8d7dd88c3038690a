"""How the networks of a host are built, as a tree on a terminal: network, bridge, endpoint, sandbox."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from rich.text import Text
from rich.tree import Tree

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.core.model import IDLE_PREFIXES
from overweave.core.wording import format_count
from overweave.traffic.networks.model import (
    Device,
    HostTree,
    NetworkTree,
    Sandbox,
    SandboxMember,
    TreeEndpoint,
    VxlanDevice,
)

SHORT_ID_LENGTH = 12
"""How many characters of an id are shown, as in Docker."""

TextSanitiser = Callable[[str], str]


def hides_anchors() -> bool:
    return VERBOSITY.get() is not Verbosity.VERBOSE


class HostTreeRenderer:
    """Draws one host's networks as a Rich tree.

    - ``names``: the hosts' names, by address.
    - ``safe``: a function that replaces the characters that the terminal can't show.
    """

    def __init__(self, tree: HostTree, names: Mapping[str, str], safe: TextSanitiser) -> None:
        self._host, self._names, self._safe = tree, names, safe
        self._drawn: set[str] = set()

    def _format_label(self, kind: str, name: str, *details: str, style: str = "bold") -> Text:
        text = Text.assemble((f"{kind} ", "dim"), (self._safe(name), style))
        parts = [detail for detail in details if detail]
        return text.append("  " + self._safe("  ".join(parts))) if parts else text

    def _add_faults(self, parent: Tree, faults: Sequence[str]) -> None:
        for fault in faults:
            parent.add(Text(self._safe(f"BROKEN: {fault}"), style="bold red"))

    def tree(self) -> Tree:
        """Build the tree of the host's networks, and of the sandboxes that are on no network."""
        root = Tree(Text(self._safe(self._host.host), style="bold"), guide_style="dim")
        for network in self._host.networks:
            self._add_network(root, network)
        used = {e.sandbox for n in self._host.networks for e in n.endpoints}
        for sandbox in self._host.sandboxes:
            if sandbox.key not in used:
                self._add_sandbox(root, sandbox)
        if not self._host.networks and not self._host.sandboxes:
            root.add(Text("nothing was reported"))
        return root

    def _add_network(self, root: Tree, tree: NetworkTree) -> None:
        details = [tree.driver or "not listed", tree.scope, *tree.subnets]
        details += [f"VNI {vni}" for vni in tree.vnis] + list(tree.flags)
        network_node = root.add(self._format_label("network", tree.name, ", ".join(filter(None, details))))
        self._add_faults(network_node, tree.wrong)
        namespace_node = (
            network_node.add(self._format_label("namespace", tree.namespace))
            if tree.namespace
            else network_node
        )
        for vxlan in tree.vxlans:
            self._add_vxlan(namespace_node, vxlan)
        remaining = list(filter(self._is_shown, tree.endpoints))
        for bridge in tree.bridges:
            node = namespace_node.add(
                self._format_label("bridge", bridge.name, *bridge.addresses, *_format_down_flag(bridge))
            )
            on_bridge = [e for e in remaining if e.port is not None and e.port.master == bridge.name]
            remaining = [e for e in remaining if e not in on_bridge]
            for endpoint in on_bridge:
                self._add_endpoint(node, endpoint)
        for endpoint in remaining:
            self._add_endpoint(namespace_node, endpoint)
        if tree.waiting:
            network_node.add(
                self._format_label("stopped", ", ".join(tree.waiting), "on it again when started", style="")
            )

    def _is_shown(self, endpoint: TreeEndpoint) -> bool:
        """Return whether to draw an endpoint. An anchor's is drawn only if something is wrong with it."""
        if not (hides_anchors() and endpoint.holder.startswith(IDLE_PREFIXES)):
            return True
        sandbox = self._host.find_sandbox(endpoint.sandbox)
        return bool(endpoint.wrong or (sandbox and (sandbox.wrong or sandbox.members[1:])))

    def _add_vxlan(self, parent: Tree, tunnel: VxlanDevice) -> None:
        settings = f"VNI {tunnel.vni}, UDP {tunnel.port}"
        vxlan = parent.add(
            self._format_label("vxlan", tunnel.device.name, settings, *_format_down_flag(tunnel.device))
        )
        for address, macs in tunnel.peers.items():
            name = self._names.get(address, "")
            learned = format_count(macs, "MAC")
            vxlan.add(self._format_label("to", address, f"({name})" if name else "", learned, style=""))

    def _add_endpoint(self, parent: Tree, endpoint: TreeEndpoint) -> None:
        owner = endpoint.holder or endpoint.name
        if endpoint.holder and endpoint.name not in ("", endpoint.holder):
            owner = f"{endpoint.holder} ({endpoint.name})"
        node = parent.add(
            self._format_label(
                "endpoint", endpoint.id[:SHORT_ID_LENGTH], owner, endpoint.address, endpoint.mac, style="cyan"
            )
        )
        self._add_faults(node, endpoint.wrong)
        if endpoint.interface is not None:
            node.add(self._format_interface_label(endpoint.interface, endpoint))
        sandbox = self._host.find_sandbox(endpoint.sandbox)
        if sandbox is not None:
            self._add_sandbox(node, sandbox)

    def _format_interface_label(self, interface: Device, endpoint: TreeEndpoint) -> Text:
        if interface.kind != "veth":
            parent = f"on {endpoint.parent} of the host" if endpoint.parent else ""
            return self._format_label(interface.kind or "device", interface.name, parent, style="")
        if endpoint.port is None:
            return self._format_label(
                "veth pair", _format_link_name(interface), "its other end was not found", style=""
            )
        bridge_text = f"in {endpoint.port.master}" if endpoint.port.master else "in no bridge"
        return self._format_label(
            "veth pair",
            f"{_format_link_name(interface)} <-> {_format_link_name(endpoint.port)} {bridge_text}",
            style="",
        )

    def _add_sandbox(self, parent: Tree, sandbox: Sandbox) -> None:
        """Add a node for the sandbox. A sandbox that was already drawn is shown only by its name."""
        if sandbox.key in self._drawn:
            owner = sandbox.members[0].name if sandbox.members and not sandbox.own else ""
            parent.add(self._format_label("sandbox", sandbox.key, owner, "see above", style="green"))
            return
        self._drawn.add(sandbox.key)
        owners = [m for m in sandbox.members if not m.joined]
        sharing = [m for m in sandbox.members if m.joined]
        node = parent.add(
            self._format_label(
                "sandbox",
                sandbox.key or "(none)",
                "the network of the host itself" if sandbox.own else "",
                _format_members(owners),
                f"DNS {', '.join(sandbox.name_servers)}" if sandbox.name_servers else "",
                "" if sandbox.members else "of the engine itself" if not sandbox.wrong else "",
                "only lo" if sandbox.devices and all(d.name == "lo" for d in sandbox.devices) else "",
                style="green",
            )
        )
        self._add_faults(node, sandbox.wrong)
        if sharing:
            node.add(self._format_label("shared by", _format_members(sharing), style=""))
        if sandbox.waiting:
            node.add(
                self._format_label("stopped", ", ".join(sandbox.waiting), "shares it when started", style="")
            )


def _format_members(members: Sequence[SandboxMember]) -> str:
    """List the containers in a network sandbox, each with its pid."""
    return ", ".join(f"{member.name} (pid {member.pid})" for member in members)


def _format_link_name(device: Device) -> str:
    """Return the device's name with the index of its peer, as `ip link` shows it."""
    return f"{device.name}@if{device.peer}"


def _format_down_flag(device: Device) -> tuple[str, ...]:
    """Return ("DOWN",) for a network interface that is down, and () otherwise."""
    return () if device.up else ("DOWN",)
