"""Temporary services on every node of the swarm, and what they answer."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from secrets import token_hex
from typing import Any

from overweave.agent.replicas import LARGE_PORT, SIZE, TIMEOUT
from overweave.agent.replicas import PORT as PORT
from overweave.core.errors import ConnectionProblem, DeadlineExceeded, NoWayToPorts
from overweave.core.parallel import Cancel, each
from overweave.core.printable import one_line
from overweave.core.protocols import Clock, Engine, Reader
from overweave.core.waiting import wait_until
from overweave.overlay.proof.matrix import Verdict, neighbours
from overweave.overlay.session import Session
from overweave.remote.facts.swarm.services import inspect

from . import matrix, temporary
from .callers import Call
from .matrix import HOST_PORT, KINDS, MESH_PORT, ROBIN, VIRTUAL
from .site import Site
from .temporary import RUNNING_SECONDS

ANSWER_LARGE = (
    # A socket that closes with an unread request resets the connection.
    "read -r line; read -r line; read -r line; "
    f'printf "HTTP/1.0 200 OK\\r\\nContent-Length: {SIZE}\\r\\n\\r\\n"; head -c {SIZE} /dev/zero'
)
MOST = 64
"""The most connections to a virtual address. Twice the number of replicas reaches each: they take turns."""


@dataclass
class Running:
    """``nodes``: each host by the answer of its replica, which is the node's id. ``ports``: the port where
    each host publishes its own replica; ``mesh``: the port where all hosts publish any replica, and
    ``large`` the one for its large answer. ``replicas``: each host's container of each service."""

    names: tuple[str, str]
    nodes: Mapping[str, str]
    ports: dict[str, int] = field(default_factory=dict)
    mesh: int = 0
    large: int = 0
    replicas: dict[str, list[str]] = field(default_factory=dict)


def spec(
    name: str,
    image: str,
    network_id: str,
    run: str,
    *,
    mode: str,
    mesh: bool = True,
    besides: Sequence[str] = (),
    busybox: bool = False,
) -> dict[str, Any]:
    """A `temporary.body` whose replicas answer with their node's id. ``mode``: vip, published by the mesh, or
    dnsrr, published by each host. ``mesh``: whether the swarm has the ingress network, which vip needs for
    its ports. ``busybox``: the image's programs answer, and not `callers.agents`."""
    programs = {PORT: "hostname"} | ({LARGE_PORT: f"sh -c '{ANSWER_LARGE}'"} if mode == "vip" else {})
    how = "ingress" if mode == "vip" else "host"
    ports = [{"Protocol": "tcp", "TargetPort": port, "PublishMode": how} for port in programs]
    servers = [f"nc -ll -p {port} -e {program}" for port, program in programs.items() if busybox]
    return temporary.body(name, image, network_id, run, besides=besides, programs=servers) | {
        "EndpointSpec": {"Mode": mode, "Ports": ports if mesh or mode != "vip" else []}
    }


@contextlib.contextmanager
def running(
    session: Session,
    manager: str,
    nodes: Mapping[str, str],
    network_id: str,
    *,
    mesh: bool,
    besides: Sequence[str],
    busybox: bool = False,
) -> Iterator[Running]:
    """Run a service of each mode with a replica on all hosts, for the length of a block. ``manager``: the
    host whose engine creates them; ``nodes``: hosts by the id of their node; ``besides``: the ids of all
    other nodes. ``mesh``, ``busybox``: see `spec`.

    Raises `EngineError` if the manager refuses, and `DeadlineExceeded` if a replica does not start.
    """
    run = token_hex(4)
    names = (f"overweave-probe-{run}-robin", f"overweave-probe-{run}-virtual")
    image = session.fleet.images.busybox if busybox else session.fleet.images.probe
    bodies = [
        spec(name, image, network_id, run, mode=mode, mesh=mesh, besides=besides, busybox=busybox)
        for name, mode in zip(names, ("dnsrr", "vip"), strict=True)
    ]
    with temporary.created(session, manager, bodies, run) as created:
        session.progress("", f"starting 2 services, each with a replica on all {len(nodes)} hosts")
        services = Running(names, nodes)
        _await_replicas(session.hosts[manager].engine, created, services, manager, session.clock)
        yield services


def _await_replicas(engine: Engine, created: list[str], services: Running, host: str, clock: Clock) -> None:
    state = ""

    def all_run() -> bool:
        nonlocal state
        waiting: dict[str, str] = {}
        services.replicas = {name: [] for name in services.nodes.values()}
        robin, virtual = (inspect(engine, id_) for id_ in created)
        for service in (robin, virtual):
            tasks = {task.node: task for task in service.tasks}
            for node, name in services.nodes.items():
                if why := tasks[node].waits if node in tasks else "its task failed, or was never made":
                    waiting.setdefault(name, why)
                    continue
                services.replicas[name].append(tasks[node].container)
                if service is robin:
                    services.ports[name] = next((port.published for port in tasks[node].ports), 0)
        published = {port.target: port.published for port in virtual.ports}
        services.mesh, services.large = published.get(PORT, 0), published.get(LARGE_PORT, 0)
        state = "; ".join(f"{name}: {why}" for name, why in sorted(waiting.items()))
        return not waiting

    try:
        wait_until(all_run, what="replicas run", seconds=RUNNING_SECONDS, clock=clock, host=host)
    except DeadlineExceeded as e:
        e.message = f"not all replicas run after {RUNNING_SECONDS:g} s: {state}"
        e.hint = "`journalctl -u docker` on that host says why"
        raise


def ask(session: Session, site: Site, services: Running, call: Call) -> dict[str, dict[str, Verdict]]:
    """Test every path from every host: names from its anchor container, ports from the host itself."""
    nodes, cancel = services.nodes, session.cancel
    writers = {name: session.hosts[name] for name in nodes.values()}
    times = min(2 * len(nodes), MOST)

    def check(own: str) -> dict[str, Verdict]:
        robin, virtual = services.names
        lines = call(own, {robin: 1, virtual: times})
        near = {name: site.address(name, caller=own) for name in (own, *neighbours(tuple(writers), own))}
        ports = {name: (address, services.ports.get(name, 0)) for name, address in near.items()}
        mesh = {name: (address, services.mesh) for name, address in near.items()}
        return {
            ROBIN: matrix.judge_round_robin(_parse_answers(lines, robin), nodes),
            VIRTUAL: matrix.judge_virtual_address(
                _parse_answers(lines, virtual), nodes, least=min(len(nodes), times // 2)
            ),
            HOST_PORT: matrix.judge_ports(_call_ports(writers[own], ports, cancel), nodes, own=True),
            MESH_PORT: site.through_mesh(
                matrix.judge_ports(_call_ports(writers[own], mesh, cancel), nodes, own=False)
            )
            if services.mesh
            else Verdict(False, "there is no routing mesh"),
        }

    outcome = each(writers, check, cancel=cancel)
    lost = {
        name: dict.fromkeys(KINDS, Verdict(False, one_line(e.message, 200)))
        for name, e in outcome.errors.items()
    }
    return outcome.values | lost


def _parse_answers(lines: Sequence[str], service: str) -> dict[str, tuple[str, ...]]:
    answers: dict[str, tuple[str, ...]] = {}
    for line in lines:
        name, _, rest = line.partition(" ")
        address, _, word = rest.partition(" ")
        if name == service:
            answers[address] = (*answers.get(address, ()), word.strip())
    return answers


def _call_ports(reader: Reader, places: Mapping[str, tuple[str, int]], cancel: Cancel) -> dict[str, str]:
    """What answers when the host connects to each address and port, "" for nothing."""

    def call(name: str) -> str:
        address, port = places[name]
        if not port:
            return ""
        try:
            with contextlib.closing(reader.stream(address, port)) as stream:
                stream.settimeout(TIMEOUT)
                return stream.recv(100).decode("ascii", "replace").strip()
        except NoWayToPorts:
            raise
        except (ConnectionProblem, OSError, EOFError):
            return ""

    outcome = each(places, call, cancel=cancel)
    for error in outcome.errors.values():
        if isinstance(error, NoWayToPorts):
            raise error
    # A place that failed for another reason counts as no answer, too.
    return dict.fromkeys(places, "") | outcome.values
