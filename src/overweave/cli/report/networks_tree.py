"""How the networks of a host are built, as a tree on a terminal: network, bridge, endpoint, sandbox."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from rich.text import Text
from rich.tree import Tree

from overweave.core.wording import counted
from overweave.networks.model import Device, Endpoint, HostTree, NetworkTree, Sandbox, SandboxMember, Vxlan

ID = 12
"""How many characters of an id are shown, as in Docker."""

Safe = Callable[[str], str]


class Drawing:
    """``names`` are the hosts' names by their addresses. ``safe`` replaces what the terminal lacks."""

    def __init__(self, tree: HostTree, names: Mapping[str, str], safe: Safe) -> None:
        self._host, self._names, self._safe = tree, names, safe
        self._drawn: set[str] = set()

    def _line(self, kind: str, name: str, *words: str, style: str = "bold") -> Text:
        text = Text.assemble((f"{kind} ", "dim"), (self._safe(name), style))
        parts = [word for word in words if word]
        return text.append("  " + self._safe("  ".join(parts))) if parts else text

    def _mark(self, at: Tree, wrong: Sequence[str]) -> None:
        for words in wrong:
            at.add(Text(self._safe(f"BROKEN: {words}"), style="bold red"))

    def tree(self) -> Tree:
        root = Tree(Text(self._safe(self._host.host), style="bold"), guide_style="dim")
        for network in self._host.networks:
            self._network(root, network)
        used = {e.sandbox for n in self._host.networks for e in n.endpoints}
        for sandbox in self._host.sandboxes:
            if sandbox.key not in used:
                self._sandbox(root, sandbox)
        if not self._host.networks and not self._host.sandboxes:
            root.add(Text("nothing was reported"))
        return root

    def _network(self, root: Tree, tree: NetworkTree) -> None:
        what = [tree.driver or "not listed", tree.scope, *tree.subnets]
        what += [f"VNI {vni}" for vni in tree.vnis] + list(tree.flags)
        at = root.add(self._line("network", tree.name, ", ".join(filter(None, what))))
        self._mark(at, tree.wrong)
        inner = at.add(self._line("namespace", tree.namespace)) if tree.namespace else at
        for vxlan in tree.vxlans:
            self._vxlan(inner, vxlan)
        left = list(tree.endpoints)
        for bridge in tree.bridges:
            node = inner.add(self._line("bridge", bridge.name, *bridge.addresses, *_state(bridge)))
            on_bridge = [e for e in left if e.port is not None and e.port.master == bridge.name]
            left = [e for e in left if e not in on_bridge]
            for endpoint in on_bridge:
                self._endpoint(node, endpoint)
        for endpoint in left:
            self._endpoint(inner, endpoint)
        if tree.waiting:
            at.add(self._line("stopped", ", ".join(tree.waiting), "on it again when started", style=""))

    def _vxlan(self, at: Tree, tunnel: Vxlan) -> None:
        settings = f"VNI {tunnel.vni}, UDP {tunnel.port}"
        vxlan = at.add(self._line("vxlan", tunnel.device.name, settings, *_state(tunnel.device)))
        for address, macs in tunnel.peers.items():
            name = self._names.get(address, "")
            learned = counted(macs, "MAC")
            vxlan.add(self._line("to", address, f"({name})" if name else "", learned, style=""))

    def _endpoint(self, at: Tree, endpoint: Endpoint) -> None:
        who = endpoint.holder or endpoint.name
        if endpoint.holder and endpoint.name not in ("", endpoint.holder):
            who = f"{endpoint.holder} ({endpoint.name})"
        node = at.add(
            self._line("endpoint", endpoint.id[:ID], who, endpoint.address, endpoint.mac, style="cyan")
        )
        self._mark(node, endpoint.wrong)
        if endpoint.interface is not None:
            node.add(self._link(endpoint.interface, endpoint))
        sandbox = self._host.sandbox(endpoint.sandbox)
        if sandbox is not None:
            self._sandbox(node, sandbox)

    def _link(self, inside: Device, endpoint: Endpoint) -> Text:
        if inside.kind != "veth":
            parent = f"on {endpoint.parent} of the host" if endpoint.parent else ""
            return self._line(inside.kind or "device", inside.name, parent, style="")
        if endpoint.port is None:
            return self._line("veth pair", _link_name(inside), "its other end was not found", style="")
        into = f"in {endpoint.port.master}" if endpoint.port.master else "in no bridge"
        return self._line(
            "veth pair", f"{_link_name(inside)} <-> {_link_name(endpoint.port)} {into}", style=""
        )

    def _sandbox(self, at: Tree, sandbox: Sandbox) -> None:
        """Where a sandbox appears for the second time, only its name is shown."""
        if sandbox.key in self._drawn:
            who = sandbox.members[0].name if sandbox.members and not sandbox.own else ""
            at.add(self._line("sandbox", sandbox.key, who, "see above", style="green"))
            return
        self._drawn.add(sandbox.key)
        owners = [m for m in sandbox.members if not m.joined]
        sharing = [m for m in sandbox.members if m.joined]
        node = at.add(
            self._line(
                "sandbox",
                sandbox.key or "(none)",
                "the network of the host itself" if sandbox.own else "",
                _members(owners),
                f"DNS {', '.join(sandbox.name_servers)}" if sandbox.name_servers else "",
                "" if sandbox.members else "of the engine itself" if not sandbox.wrong else "",
                "only lo" if sandbox.devices and all(d.name == "lo" for d in sandbox.devices) else "",
                style="green",
            )
        )
        self._mark(node, sandbox.wrong)
        if sharing:
            node.add(self._line("shared by", _members(sharing), style=""))
        if sandbox.waiting:
            node.add(self._line("stopped", ", ".join(sandbox.waiting), "shares it when started", style=""))


def _members(members: Sequence[SandboxMember]) -> str:
    return ", ".join(f"{member.name} (pid {member.pid})" for member in members)


def _link_name(device: Device) -> str:
    """A device with the index of its other end, as `ip link` shows it."""
    return f"{device.name}@if{device.peer}"


def _state(device: Device) -> tuple[str, ...]:
    return () if device.up else ("DOWN",)
