"""Compares a real container with what it should be: for plans, adoptions and the rule for health. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .shapes import Attachment, Mount, RealContainer, Shape

NETWORK, ALIAS, ADDRESS, PIN, MAC, NAME = "network", "alias", "address", "pin", "mac", "name"
PORT, MOUNT, DATA, RESTART, LIMIT = "port", "mount", "data", "restart", "limit"
IMAGE, COMMAND, VARIABLE, LABEL, PROCESS = "image", "command", "variable", "label", "process"
SOCKET = "socket"
"""The aspects of a container. A mount is `DATA` if it is writable, or should be."""
MISSING, SURPLUS, CHANGED, DEAD = "missing", "surplus", "changed", "dead"
"""The container lacks something; has something that a new one would lack; has it in another form; or has it
in name only."""
PHRASES = {
    (PROCESS, DEAD): "has no process, although Docker lists it as running",
    (NETWORK, MISSING): "is not on its network {subject}",
    (NETWORK, SURPLUS): "is also on the network {subject}",
    (NETWORK, DEAD): "was connected to a network {subject} that its host no longer has",
    (ALIAS, MISSING): "lacks the name {wanted} on {subject}",
    (ADDRESS, CHANGED): "lacks its address {wanted} on {subject}",
    (PIN, MISSING): "has no lasting address on {subject}",
    (MAC, CHANGED): "has the MAC address {found} on {subject}, in place of {wanted}",
    (NAME, CHANGED): "should be called {wanted}",
    (NAME, SURPLUS): "is left over from a replacement that was cut off",
    (PORT, MISSING): "lacks the port {subject}",
    (PORT, SURPLUS): "also has the port {subject}",
    (PORT, DEAD): "does not publish its port {subject}",
    (MOUNT, MISSING): "lacks {wanted} at {subject}",
    (MOUNT, SURPLUS): "also has {found} at {subject}",
    (MOUNT, CHANGED): "has {found} at {subject}, in place of {wanted}",
    (MOUNT, DEAD): "has a folder at {subject} that was deleted",
    (SOCKET, DEAD): "has a dead socket at {subject}: its host has made a new one",
    (RESTART, CHANGED): "has the restart policy {found}, in place of {wanted}",
    (LIMIT, CHANGED): "has other limits than it was created with: {subject}",
    (IMAGE, CHANGED): "has the image {found}, in place of {wanted}",
    (COMMAND, CHANGED): "has another {subject}",
    (VARIABLE, MISSING): "lacks the variable {subject}",
    (VARIABLE, SURPLUS): "also has the variable {subject}",
    (VARIABLE, CHANGED): "has another value of {subject}",
    (LABEL, MISSING): "lacks the label {subject}",
    (LABEL, SURPLUS): "also has the label {subject}",
    (LABEL, CHANGED): "has another value of the label {subject}",
}


class Difference(NamedTuple):
    """One way in which a container is not what it should be. It never holds a variable's value or a command.

    - ``subject``: the network, the port, the mount's target, or the variable's name.
    - ``breaks``: the service can't work as it is meant to, or the next call of Compose would stop it.
    """

    aspect: str
    kind: str
    subject: str = ""
    breaks: bool = False
    found: str = ""
    wanted: str = ""

    @property
    def is_leftover(self) -> bool:
        """Whether the container itself is too much."""
        return (self.aspect, self.kind) == (NAME, SURPLUS)

    def describe(self) -> str:
        """Return a predicate for the container."""
        phrase = PHRASES[MOUNT if self.aspect == DATA else self.aspect, self.kind]
        return phrase.format(subject=self.subject, found=self.found, wanted=self.wanted)


def compare_container(real: RealContainer, wanted: Shape) -> list[Difference]:
    """Return how a container differs from what it should be, first in what breaks something."""
    if real.is_surplus:
        return [Difference(NAME, SURPLUS, breaks=True)]
    found = [Difference(PROCESS, DEAD, breaks=True)] if real.has_lost_process else []
    found += [*_compare_networks(real, wanted), *_compare_name(real, wanted), *_compare_updates(real, wanted)]
    found += (Difference(PORT, DEAD, port, breaks=True) for port in real.unpublished_ports)
    found += (Difference(MOUNT, DEAD, target, breaks=True) for target in real.deleted_folders)
    found += (Difference(SOCKET, DEAD, target, breaks=True) for target in real.dead_sockets)
    # With the same hash, Compose vouches for the rest.
    if wanted.get("digest") != real.shape["digest"]:
        found += _compare_ports(real, wanted)
        found += _compare_mounts(real, wanted)
        found += _compare_program(real, wanted)
        found += _compare_variables(real, wanted)
        found += _compare_labels(real, wanted)
    return sorted(found, key=lambda difference: not difference.breaks)


def _compare_networks(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    present = real.shape["networks"]
    yield from (Difference(NETWORK, DEAD, network, breaks=True) for network in real.dead_networks)
    if "networks" not in wanted:
        return
    for network, attachment in wanted["networks"].items():
        if network not in present:
            yield Difference(NETWORK, MISSING, network, breaks=True)
        elif network not in real.dead_networks:
            yield from _compare_attachment(real, network, attachment)
    if not wanted.get("is_guess"):
        further = present.keys() - {*wanted["networks"], *real.dead_networks}
        yield from (Difference(NETWORK, SURPLUS, network) for network in sorted(further))


def _compare_attachment(real: RealContainer, network: str, wanted: Attachment) -> Iterator[Difference]:
    found = real.shape["networks"][network]
    names = {name.lower() for name in (real.shape["name"], *found["aliases"])}
    if lacking := [name for name in wanted["aliases"] if name.lower() not in names]:
        yield Difference(ALIAS, MISSING, network, breaks=True, wanted=", ".join(lacking))
    if wanted["address"] not in ("", found["address"]):
        yield Difference(ADDRESS, CHANGED, network, True, found["address"], wanted["address"])
    # A stopped container shows none.
    if real.is_running and found["mac"] and wanted["mac"] not in ("", found["mac"]):
        yield Difference(MAC, CHANGED, network, False, found["mac"], wanted["mac"])
    if network in real.unpinned_networks and not (wanted["address"] or wanted["mac"]):
        yield Difference(PIN, MISSING, network)


def _compare_name(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    """Yield a name that differs. It breaks nothing, since Compose also gives the right one as an alias."""
    name = real.shape["name"]
    if real.final_name:
        yield Difference(NAME, CHANGED, found=name, wanted=real.final_name)
    elif "name" in wanted:
        right = [wanted["name"]] if wanted["name"] else [*real.usual_names]
        if name not in right:
            yield Difference(NAME, CHANGED, found=name, wanted=right[0])


def _compare_updates(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    """Yield what `docker update` has changed."""
    policy, limits = real.shape["restart"], real.shape["limits"]
    if wanted.get("restart", policy) != policy:
        yield Difference(RESTART, CHANGED, found=policy, wanted=wanted["restart"])
    if options := sorted({option for option, _ in limits.items() ^ wanted.get("limits", limits).items()}):
        yield Difference(LIMIT, CHANGED, ", ".join(options))


def _compare_ports(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    # Docker takes a protocol in any case.
    present = [port.lower() for port in real.shape["ports"]]
    ports = [port.lower() for port in wanted.get("ports", present)]
    yield from (Difference(PORT, MISSING, port, breaks=True) for port in ports if port not in present)
    yield from (Difference(PORT, SURPLUS, port) for port in present if port not in ports)


def _compare_mounts(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    present = real.shape["mounts"]
    mounts = wanted.get("mounts", present)
    for target, mount in mounts.items():
        found = present.get(target)
        aspect = DATA if mount["is_writable"] or (found and found["is_writable"]) else MOUNT
        if not found:
            yield Difference(aspect, MISSING, target, breaks=True, wanted=_describe_mount(mount))
        # Where a definition has an anonymous volume, Compose hands any volume on to the next container.
        elif mount["source"] not in ("", found["source"]) or mount["is_writable"] != found["is_writable"]:
            breaks = mount["source"] not in ("", found["source"]) or mount["is_writable"]
            yield Difference(aspect, CHANGED, target, breaks, _describe_mount(found), _describe_mount(mount))
    if not wanted.get("borrows_mounts"):
        for target, found in present.items():
            # An anonymous volume may be the image's.
            if target not in mounts and found["source"]:
                aspect = DATA if found["is_writable"] else MOUNT
                yield Difference(aspect, SURPLUS, target, found=_describe_mount(found))


def _describe_mount(mount: Mount) -> str:
    source = mount["source"] or "an anonymous volume"
    return source if mount["is_writable"] else f"{source} (read-only)"


def _compare_program(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    if wanted.get("image", real.shape["image"]) != real.shape["image"]:
        yield Difference(IMAGE, CHANGED, found=real.shape["image"], wanted=wanted["image"])
    if "command" not in wanted:
        return
    entrypoint, command = wanted["entrypoint"], wanted["command"]
    if not command:
        # Another entrypoint does not get the image's command.
        command = [] if entrypoint else real.defaults["command"]
    if entrypoint is None:
        entrypoint = real.defaults["entrypoint"]
    if [*filter(None, entrypoint or ())] != [*filter(None, real.shape["entrypoint"] or ())]:
        yield Difference(COMMAND, CHANGED, "entrypoint")
    if command != real.shape["command"]:
        yield Difference(COMMAND, CHANGED, "command")


def _compare_labels(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    if "labels" not in wanted:
        return
    present, written = real.shape["labels"], wanted["labels"]
    values = {**real.defaults["labels"], **written}
    for name in sorted(name for name in {*present, *written} if present.get(name) != values.get(name)):
        yield Difference(
            LABEL, MISSING if name not in present else CHANGED if name in written else SURPLUS, name
        )


def _compare_variables(real: RealContainer, wanted: Shape) -> Iterator[Difference]:
    """Yield the variables that differ. An empty one counts as none: that is what Compose makes of one that is
    not set."""
    if "variables" not in wanted:
        return
    present, written = real.shape["variables"], wanted["variables"]
    values = {**real.defaults["variables"], **written}
    for name in sorted({*present, *written}):
        if present.get(name, "") == values.get(name, ""):
            continue
        if not written.get(name):
            yield Difference(VARIABLE, SURPLUS if present.get(name) else CHANGED, name)
        else:
            yield Difference(VARIABLE, CHANGED if present.get(name) else MISSING, name)
