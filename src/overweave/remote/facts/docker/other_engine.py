"""Container engines that are not the Docker of docker.service. A host with one never gets a second engine."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.absent import Absent

SNAP, ROOTLESS, PODMAN, PODMAN_DOCKER = "snap", "rootless", "podman", "podman-docker"
OUTSIDE_PATH, SOCKET = "path", "socket"
_TITLE_AND_REASON_BY_KIND = {
    SNAP: ("snap", "Docker is installed as a snap, which Overweave can't manage: it has no docker.service"),
    ROOTLESS: ("rootless", "the user {} has rootless Docker, which has no overlay networks"),
    PODMAN: ("Podman", "the host has Podman ({}) and no Docker, and Podman has no overlay networks"),
    PODMAN_DOCKER: ("Podman", "{} leads to Podman, which imitates Docker but has no overlay networks"),
    OUTSIDE_PATH: ("not in PATH", "Docker is installed as {}, and root's PATH has no dockerd"),
    SOCKET: ("other engine", "there is no dockerd, but another program listens on /var/run/docker.sock"),
}


@frozen
class OtherEngine(Absent):
    """A container engine that Overweave can't manage, such as Podman or rootless Docker.

    - ``kind``: the keyword for the type of engine that was detected.
    - ``title``: the engine's name as shown in a table.
    - ``evidence``: the user or the files by which the engine was recognized.
    """

    kind: str
    title: str
    evidence: tuple[str, ...] = ()


def parse_other_engine(text: str) -> OtherEngine | None:
    """Parse the output of other-engine.sh. Return None if it found no other engine."""
    kind, *evidence = to_safe_line(text, 300).split() or [""]
    if kind not in _TITLE_AND_REASON_BY_KIND:
        return None
    title, reason = _TITLE_AND_REASON_BY_KIND[kind]
    return OtherEngine(reason.format(*evidence, "?"), kind, title, tuple(evidence))
