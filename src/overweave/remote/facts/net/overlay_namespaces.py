"""Where a host has the network namespaces of Docker's overlays. `FIND_OVERLAYS_SCRIPT` alone looks for them.

They only explain what packets have shown. An engine may hide them, so a missing one is no fault by itself.
"""

from __future__ import annotations

from overweave.core.command import CommandResult, query_script
from overweave.core.findings import Finding, warning
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.render import read_bundled_script
from overweave.remote.facts.base.question import define_question

FIND_OVERLAYS_SCRIPT = read_bundled_script("remote/overlay-namespaces.sh")
"""Defines the shell functions that find them. It stands before each script that needs one."""


@frozen
class OverlayMount:
    """The place of an overlay's namespace. ``network`` is the start of the network's ID, or "" if unknown."""

    path: str
    network: str

    def belongs_to(self, network_id: str) -> bool:
        return bool(self.network) and network_id.startswith(self.network)


@define_question(query_script(f"{FIND_OVERLAYS_SCRIPT}find_overlay_namespaces"))
def question(result: CommandResult) -> tuple[OverlayMount, ...]:
    """List a host's overlay namespaces, the newest last."""
    lines = (to_safe_line(line, 300).partition(" ") for line in result.stdout.splitlines())
    return tuple(OverlayMount(path, network.strip()) for path, _, network in lines)


def describe_unseen_namespace(network: str, version: str) -> str:
    """Say that the namespace of a network that is in use was not found on this version of Docker."""
    engine = f"Docker {to_safe_line(version, 40)}" if version else "this Docker"
    return f"Overweave does not find the namespace of network {to_safe_line(network, 100)} on {engine}"


def report_unseen_namespace(host: str, network: str, version: str) -> Finding:
    """Return the finding for a host with containers on an overlay whose namespace was not found."""
    return warning(
        "vxlan.unseen",
        describe_unseen_namespace(network, version),
        matters="packets are still tested, but its FDB entries can't be checked or repaired, and the guard "
        "admits no node that joins by hand",
        fix="update Overweave; if the newest has this, too, report it with Docker's version",
        host=host,
    )
