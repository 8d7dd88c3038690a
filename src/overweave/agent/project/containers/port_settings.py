"""Finds the settings of a container that name its ports, and so tells a server that has moved to another port
from one whose start runs a temporary server there."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.project.base.host_project import HostProject

from .ports import list_served_ports

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    NamedPorts = Mapping[str, Sequence[str]]
    """By each port at which a container listens, the settings that name it. No value leaves the host."""

FIRST_RANDOM_PORT = 32768
USUAL_VARIABLE = "PORT"


class PortMove(NamedTuple):
    """A ``service`` listens at the port ``new`` in place of ``old``, as a ``setting`` says, if any does."""

    service: str
    old: int
    new: int
    setting: str

    def describe(self) -> str:
        cause = f", as {self.setting} says" if self.setting else ""
        return f"{self.service} listens at port {self.new}{cause}, and no longer at {self.old}"


def read_port_settings(project: HostProject, container: Any) -> dict[str, str]:
    """Return the texts that may tell an inspected container where to listen, by what to call them."""
    config, image = container["Config"], project.engine.get(f"/images/{container['Image']}/json") or {}
    variables = (word.partition("=") for word in config.get("Env") or ())
    return {
        **{name: value for name, _, value in variables},
        "its command": " ".join((*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ()))),
        "its image's EXPOSE": " ".join((image.get("Config") or {}).get("ExposedPorts") or ()),
    }


def survey_named_ports(project: HostProject, container_id: str) -> NamedPorts:
    """Return the TCP ports at which a container takes connections from others."""
    container = project.engine.get(f"/containers/{container_id}/json")
    ports = list_served_ports(container)
    return name_ports(ports, read_port_settings(project, container)) if ports else {}


def name_ports(ports: Collection[int], settings: Mapping[str, str]) -> NamedPorts:
    """Return the settings that name each port. An unset `PORT` stands for its default."""
    return {str(port): _list_naming({USUAL_VARIABLE: str(port), **settings}, port) for port in ports}


def _list_naming(settings: Mapping[str, str], port: int) -> list[str]:
    number = re.compile(rf"(?<![\w.]){port}(?![\w.])")
    return [name for name, text in settings.items() if number.search(text)]


def find_port_move(
    service: str, former: NamedPorts, ports: Collection[int], settings: Mapping[str, str]
) -> PortMove | None:
    """Return how a container with these ports and settings has replaced one of the ``former`` ports."""
    # The kernel chooses others at each start, as for a cluster of Erlang.
    fixed = (
        int(p) for p, names in former.items() if int(p) < FIRST_RANDOM_PORT or {*names} - {USUAL_VARIABLE}
    )
    lost = [port for port in fixed if port not in ports]
    gained = sorted(port for port in ports if str(port) not in former)
    if len(lost) != 1 or not gained:
        return None
    changed = {*former[str(lost[0])]} - {*_list_naming(settings, lost[0])}
    told = ((port, name) for port in gained for name in _list_naming(settings, port) if name in changed)
    new, setting = next(told, (gained[0], ""))
    return PortMove(service, lost[0], new, setting) if setting or new < FIRST_RANDOM_PORT else None
