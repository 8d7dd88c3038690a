"""Keeps a service with the program that finds it through Docker's socket, which shows only one host.

A service that is written for a known reader, such as nginx-proxy, may not leave it. For any other reader we
can only guess, so `--spread` and a drain hold the service back, and `--place` may move it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import NamedTuple

from overweave.agent.model.compose_insides import make_replica_pattern
from overweave.agent.model.programs import ROUTERS
from overweave.agent.model.reliance import Neighbour
from overweave.agent.model.shared_containers import API_SOCKET
from overweave.checks.doctor.proxies import GO_BETWEEN
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.projects.reading.model import Bundle, Service
from overweave.projects.reading.settings import read_settings
from overweave.projects.survey.facts import States, find_placement

Hosts = Mapping[str, Sequence[str]]
Located = tuple[str, Neighbour]


class Kind(NamedTuple):
    """The ``programs`` that read a ``variable``, or the labels with a ``prefix``. A proxy needs a network in
    common with the service."""

    programs: tuple[str, ...]
    prefix: str = ""
    variable: str = ""
    is_proxy: bool = True
    takes_fleet_socket: bool = False


KINDS = (
    *(Kind((p.name,), p.prefix, takes_fleet_socket=True) for p in ROUTERS.values() if p.prefix),
    *(Kind((p.name, "docker-gen"), variable=name) for p in ROUTERS.values() for name in p.variables),
    *(Kind((name,), f"{name}.", is_proxy=False) for name in ("ofelia", "chadburn", "deck-chores")),
)


class Need(NamedTuple):
    """A service has some ``setting`` for the ``readers``, each of which has Docker's own socket. Its ``kind``
    is None if that is a guess."""

    setting: str
    readers: Sequence[Located]
    kind: Kind | None = None

    def find_reader(self, hosts: Sequence[str]) -> Neighbour | None:
        return next((reader for host, reader in self.readers if host in hosts), None)

    def describe(self, reader: Neighbour) -> str:
        verb = "reads" if self.kind else "may read"
        return to_safe_line(f"{reader.service} {verb} {self.setting} through Docker's socket")


def list_possible_readers(projects: Sequence[tuple[Bundle, States, Hosts]]) -> list[Located]:
    """Return the services of some projects on the given hosts, and the readers among all other containers."""
    planned = [
        (host, Neighbour(bundle.name, name, s.image, "", _find_socket(bundle, name), s.networks))
        for bundle, _, hosts in projects
        for name, s in bundle.services.items()
        for host in (hosts.get(name, ()) if s.replicas else ())
    ]
    names = {(bundle.name, name) for bundle, _, _ in projects for name in bundle.services}
    running = (
        (host, Neighbour(*row))
        for _, states, _ in projects
        for host, state in states.items()
        for row in state.reliance["neighbours"]
    )
    return [
        *planned,
        *((host, other) for host, other in running if (other.project, other.service) not in names),
    ]


def _find_socket(bundle: Bundle, name: str) -> str:
    return (
        API_SOCKET
        if name in (bundle.fleet_socket or ())
        else next(iter(bundle.services[name].socket_targets), "")
    )


def _list_names(container: Neighbour) -> set[str]:
    """Return the words that may name a container's program."""
    image = re.split("[:@]", container.image.rpartition("/")[2])[0]
    return {word.lower() for word in (image, container.title, container.service) if word}


def list_needs(bundle: Bundle, name: str, containers: Sequence[Located]) -> Iterator[Need]:
    """Yield what a service has for the readers among the ``containers``. The fleet socket needs no care."""
    service = bundle.services[name]
    local = [(host, c) for host, c in containers if c.socket not in ("", API_SOCKET)]
    others = [(host, c) for host, c in local if (c.project, c.service) != (bundle.name, name)]
    if not others:
        return
    for kind in KINDS:
        if not (setting := _find_setting(service, kind)):
            continue
        programs = [(host, c) for host, c in containers if _list_names(c).intersection(kind.programs)]
        readers = [*_list_socket_holders(programs, containers, service, kind)]
        if readers and all(reader.socket != API_SOCKET for _, reader in readers):
            yield Need(setting, readers, kind)
        elif not programs:
            yield Need(setting, others)
    words = {
        word for key, value in service.labels.items() if value != "false" for word in key.lower().split(".")
    }
    for host, reader in others:
        if not any(_list_names(reader).intersection(kind.programs) for kind in KINDS) and words & _list_names(
            reader
        ):
            yield Need("its labels", [(host, reader)])
        elif reader.project == bundle.name and _is_named_by(bundle, name, reader.service):
            yield Need("its container", [(host, reader)])


def _find_setting(service: Service, kind: Kind) -> str:
    if kind.variable:
        return f"its {kind.variable}" if service.environment.get(kind.variable, "") != "" else ""
    is_off = any(
        service.labels.get(kind.prefix + key, "").lower() == "false" for key in ("enable", "enabled")
    )
    return "its labels" if not is_off and any(key.startswith(kind.prefix) for key in service.labels) else ""


def _list_socket_holders(
    programs: Sequence[Located], containers: Sequence[Located], service: Service, kind: Kind
) -> Iterator[Located]:
    """Yield the containers with a socket for those ``programs`` that could serve a service: these themselves,
    or their go-betweens."""
    for host, program in programs:
        is_generator = "docker-gen" in _list_names(program)
        is_apart = program.networks and not {*program.networks} & {*service.networks, "host"}
        if kind.is_proxy and is_apart and not is_generator:
            continue
        if program.socket:
            yield host, program
            continue
        for at, other in containers:
            is_go_between = other.socket and GO_BETWEEN.search(f"{other.service} {other.image}")
            if is_go_between and {*other.networks} & {*program.networks}:
                yield at, other


def _is_named_by(bundle: Bundle, name: str, reader: str) -> bool:
    """Return whether the settings of a reader have the name of a service's container, as Ofelia's jobs do."""
    own = bundle.services[name].container_name
    pattern = re.escape(own) if own else make_replica_pattern(bundle.name, name)
    # After a slash or an @ it is a host's name, which works across hosts.
    named = re.compile(rf"(?<![\w./@-]){pattern}(?![\w.:-])")
    return any(named.search(text) for _, text in read_settings(bundle, reader))


def find_binding_readers(bundle: Bundle, states: States, hosts: Hosts) -> dict[str, tuple[Need, Neighbour]]:
    """Return a reader for each service that has one on its ``hosts``."""
    containers = list_possible_readers([(bundle, states, hosts)])
    return {
        name: (need, reader)
        for name in bundle.services
        for need in reversed([*list_needs(bundle, name, containers)])
        if (reader := need.find_reader(hosts.get(name, ())))
    }


def list_reader_refusals(projects: Sequence[tuple[Bundle, States, Hosts]]) -> Iterator[Refused]:
    """Refuse each service that would get no host with its known reader. One that has none now goes on."""
    former = [(bundle, states, _list_present_hosts(bundle, states)) for bundle, states, _ in projects]
    before, after = list_possible_readers(former), list_possible_readers(projects)
    for (bundle, _, hosts), (_, _, present) in zip(projects, former, strict=True):
        for name in (name for name, service in bundle.services.items() if service.replicas):
            lost = [n for n in list_needs(bundle, name, after) if n.kind and not n.find_reader(hosts[name])]
            served = (n.kind for n in list_needs(bundle, name, before) if n.find_reader(present[name]))
            kinds = {*served} if lost and present[name] else KINDS
            for need in [need for need in lost if need.kind in kinds][:1]:
                yield _make_refusal(f"{bundle.name}/{name}", hosts[name], need)


def _list_present_hosts(bundle: Bundle, states: States) -> Hosts:
    placed = find_placement(states)["services"]
    return {
        name: [h for h, state in states.items() if h in placed.get(name, ()) or state.list_containers(name)]
        for name in bundle.services
    }


def _make_refusal(service: str, hosts: Sequence[str], need: Need) -> Refused:
    host, reader = need.readers[0]
    ways = [f"`--place {quote(f'{service}={host}')}` keeps them together"]
    if need.kind and need.kind.takes_fleet_socket and reader.project and reader.networks:
        option = f"--fleet-socket {quote(reader.service)}"
        is_own = service.startswith(f"{reader.project}/")
        command = option if is_own else f"overweave up -p {quote(reader.project)} {option}"
        ways.append(to_safe_line(f"`{command}` shows it the containers of all hosts", 500))
    return Refused(
        f"{service} would run on {', '.join(hosts)}, and {need.describe(reader)}, which shows only {host}",
        hint="\n  -> ".join((*ways, f"if that is not meant, remove {need.setting} for it")),
    )
