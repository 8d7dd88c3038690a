"""Runs the idle containers that keep an address or a name, which Docker does only for a running container.

A *holder* keeps Docker from giving away an address that it once chose for a service, and that clients may
remember. A *keeper* is a holder that answers to the names of a held service, and ends by itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.addresses import HOLD_LABEL, HOLD_PREFIX, Pin
from overweave.agent.model.pins import ANCHOR_LABEL
from overweave.agent.project.base.frames import NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.state import get_name
from overweave.agent.project.base.threads import map_side_by_side

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence


class NameKeeper(TypedDict):
    network: str
    pin: Pin
    names: list[str]


def _name_holder(network: str, pin: Pin) -> str:
    return f"{HOLD_PREFIX}{network}-{pin['address']}"


def _name_holders(held: Mapping[str, Sequence[Pin]]) -> dict[str, tuple[str, Pin]]:
    return {_name_holder(network, pin): (network, pin) for network in held for pin in held[network]}


def _list_holders(project: HostProject, entries: Sequence[Any]) -> list[Any]:
    """Return a project's holders among some containers."""
    return [entry for entry in entries if (entry.get("Labels") or {}).get(HOLD_LABEL) == project.name]


def _remove_containers(project: HostProject, entries: Iterable[Any]) -> None:
    ids = {entry["Id"] for entry in entries}
    try:
        if ids:
            run_program("the holders of addresses can't be removed", "docker", "rm", "--force", *sorted(ids))
    except Failure:
        # Docker may be removing a keeper that has just ended.
        if any(e["Id"] in ids and e["State"] == "running" for e in project.engine.get("/containers/json")):
            raise


def remove_holders(project: HostProject, held: Mapping[str, Sequence[Pin]]) -> None:
    """Remove a project's holders, except for those of these addresses, by network."""
    holders, wanted = (
        _list_holders(project, project.engine.get("/containers/json?all=1")),
        _name_holders(held),
    )
    _remove_containers(project, (entry for entry in holders if get_name(entry) not in wanted))


def hold_addresses(project: HostProject, held: Mapping[str, Sequence[Pin]]) -> None:
    """Run a holder for each of these addresses of a project, by network."""
    entries, wanted = project.engine.get("/containers/json?all=1"), _name_holders(held)
    present = {get_name(entry): entry for entry in _list_holders(project, entries)}
    missing = [name for name in wanted if name not in present or present[name]["State"] != "running"]
    _remove_containers(project, (present[name] for name in missing if name in present))
    for name in missing:
        network, pin = wanted[name]
        try:
            anchor = _inspect_anchor(project, entries)
            program, *words = anchor["Config"]["Entrypoint"] + anchor["Config"]["Cmd"]
            options = "--restart=always", f"--entrypoint={program}"
            _run_holder(project, network, pin, *options, anchor["Image"], *words)
        except Failure as e:
            reason = " ".join(map(str, e.args[:2]))
            send_frame(NOTE, f"warning: another container may get {pin['address']} on {network}: {reason}")


def keep_names(project: HostProject, keepers: Sequence[NameKeeper], seconds: int) -> None:
    """Run keepers for so many seconds."""
    entries = project.engine.get("/containers/json?all=1")
    # A run that was cut off may have left one.
    names = {_name_holder(keeper["network"], keeper["pin"]) for keeper in keepers}
    _remove_containers(project, (e for e in _list_holders(project, entries) if get_name(e) in names))

    def run_keeper(keeper: NameKeeper) -> None:
        options = "--rm", "--entrypoint=sleep", *(f"--network-alias={name}" for name in keeper["names"])
        _run_holder(project, keeper["network"], keeper["pin"], *options, image, str(seconds))

    try:
        image = _inspect_anchor(project, entries)["Image"]
        map_side_by_side(run_keeper, keepers)
    except Failure as e:
        reason = " ".join(map(str, e.args[:2]))
        send_frame(NOTE, f"warning: look-ups of a service may fail while it is away: {reason}")


def _inspect_anchor(project: HostProject, entries: Sequence[Any]) -> Any:
    """Return one of the host's anchors, whose image holders run. Raises `Failure`."""
    anchors = (entry["Id"] for entry in entries if ANCHOR_LABEL in (entry.get("Labels") or {}))
    if not (anchor := project.engine.get(f"/containers/{next(anchors, 'no-anchor')}/json")):
        raise Failure("the host has no anchor")
    return anchor


def _run_holder(project: HostProject, network: str, pin: Pin, *words: str) -> None:
    """Run a holder with further words for `docker run`. Raises `Failure`."""
    options = [f"--name={_name_holder(network, pin)}", f"--label={HOLD_LABEL}={project.name}"]
    options += (
        f"--network={network}",
        f"--ip={pin['address']}",
        "--stop-signal=SIGKILL",
        "--log-driver=none",
    )
    options += [f"--ip6={pin['address6']}"] * bool(pin["address6"])
    run_program("its holder does not start:", "docker", "run", "--detach", *options, *words)
