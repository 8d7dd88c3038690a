"""Keeps Docker from giving away an address that it once chose for a service, and that clients may remember.

Docker reserves an address only for a running container, so an idle one holds it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from overweave.agent.gossip.pinned_addresses import ANCHOR_LABEL
from overweave.agent.model.addresses import HOLD_LABEL, HOLD_PREFIX, Pin
from overweave.agent.project.frames import NOTE, Failure, send_frame
from overweave.agent.project.project import HostProject, run_program
from overweave.agent.project.state import get_name

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


def hold_addresses(project: HostProject, held: Mapping[str, Sequence[Pin]]) -> None:
    """Run holders for exactly these addresses of a project, by network."""
    entries = project.engine.get("/containers/json?all=1")
    wanted = {
        f"{HOLD_PREFIX}{network}-{pin['address']}": (network, pin)
        for network in held
        for pin in held[network]
    }
    owners = {get_name(e): (e.get("Labels") or {}).get(HOLD_LABEL) for e in entries}
    own = [e for e in entries if owners[get_name(e)] and project.name in ("", owners[get_name(e)])]
    staying = {get_name(entry) for entry in own if entry["State"] == "running"} & wanted.keys()
    if surplus := [entry["Id"] for entry in own if get_name(entry) not in staying]:
        run_program("the holders of addresses can't be removed", "docker", "rm", "--force", *surplus)
    for name in sorted(wanted.keys() - staying):
        network, pin = wanted[name]
        try:
            _run_holder(project, entries, name, network, pin)
        except Failure as e:
            reason = " ".join(map(str, e.args[:2]))
            send_frame(NOTE, f"warning: another container may get {pin['address']} on {network}: {reason}")


def _run_holder(project: HostProject, entries: Sequence[Any], name: str, network: str, pin: Pin) -> None:
    """Run what the host's anchors run. Raises `Failure`."""
    anchors = (entry["Id"] for entry in entries if ANCHOR_LABEL in (entry.get("Labels") or {}))
    if not (anchor := project.engine.get(f"/containers/{next(anchors, 'no-anchor')}/json")):
        raise Failure("the host has no anchor")
    program, *words = anchor["Config"]["Entrypoint"] + anchor["Config"]["Cmd"]
    options = [f"--name={name}", f"--label={HOLD_LABEL}={project.name}", f"--network={network}"]
    options += (f"--ip={pin['address']}", *[f"--ip6={pin['address6']}"] * bool(pin["address6"]))
    options += ("--restart=always", "--stop-signal=SIGKILL", "--log-driver=none", f"--entrypoint={program}")
    run_program("its holder does not start:", "docker", "run", "--detach", *options, anchor["Image"], *words)
