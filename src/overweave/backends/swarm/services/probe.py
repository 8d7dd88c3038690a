"""Temporary services on every node of the swarm, and what they answer."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from secrets import token_hex
from typing import Any

from overweave.agent.probe.replicas import ANSWER_SECONDS, LARGE_ANSWER_BYTES, LARGE_PORT, PORT
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import list_heavy_check_peers
from overweave.core.errors import ConnectionProblem, DeadlineExceeded, NoWayToPorts
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Clock, Engine, Reader
from overweave.core.waiting import wait_until
from overweave.fleet.session import Session
from overweave.remote.facts.swarm.services import inspect_service

from . import matrix, temporary
from .callers import ServiceCaller
from .matrix import HOST_PORT, MESH_PORT, PATH_KINDS, ROUND_ROBIN, VIRTUAL_ADDRESS
from .site import SwarmSite
from .temporary import REPLICA_START_SECONDS

LARGE_ANSWER_SCRIPT = (
    # A socket that closes with an unread request resets the connection.
    "read -r line; read -r line; read -r line; "
    f'printf "HTTP/1.0 200 OK\\r\\nContent-Length: {LARGE_ANSWER_BYTES}\\r\\n\\r\\n"; '
    f"head -c {LARGE_ANSWER_BYTES} /dev/zero"
)
MAX_CONNECTIONS = 64
"""The maximum number of connections to a virtual address."""
CONNECTIONS_IN_TURN, CONNECTIONS_AT_RANDOM = 2, 12
"""The connections for each replica that reach all of them. A random choice then misses a given one less than
once in 100,000 runs."""


@dataclass
class ProbeServices:
    """The two running swarm test services, one with DNS round robin and one with a virtual address.

    - ``names``: the services' names, in that order.
    - ``nodes``: the host of each swarm node ID. Replicas reply with their node's ID.
    - ``ports``: the port at which each host publishes its own replica, by host.
    - ``mesh``: the routing mesh port that gives the short reply; 0 if none is published.
    - ``large``: the routing mesh port that gives the large reply; 0 if none is published.
    - ``replicas``: the services' containers, by host.
    """

    names: tuple[str, str]
    nodes: Mapping[str, str]
    ports: dict[str, int] = field(default_factory=dict)
    mesh: int = 0
    large: int = 0
    replicas: dict[str, list[str]] = field(default_factory=dict)


def build_probe_spec(
    name: str,
    image: str,
    network_id: str,
    run_id: str,
    *,
    mode: str,
    mesh: bool = True,
    excluded_nodes: Sequence[str] = (),
    busybox: bool = False,
) -> dict[str, Any]:
    """Build the Docker API spec of a global test service whose replicas reply with their node's id.

    ``mode`` is vip (published by the routing mesh) or dnsrr (published on each host). ``mesh`` says whether
    the swarm has the ingress network, which vip needs for its ports. With ``busybox``, the image's `nc`
    replies instead of `callers.run_agent_callers`.
    """
    programs = {PORT: "hostname"} | ({LARGE_PORT: f"sh -c '{LARGE_ANSWER_SCRIPT}'"} if mode == "vip" else {})
    publish_mode = "ingress" if mode == "vip" else "host"
    ports = [{"Protocol": "tcp", "TargetPort": port, "PublishMode": publish_mode} for port in programs]
    servers = [f"nc -ll -p {port} -e {program}" for port, program in programs.items() if busybox]
    return temporary.build_service_spec(
        name, image, network_id, run_id, excluded_nodes=excluded_nodes, programs=servers
    ) | {"EndpointSpec": {"Mode": mode, "Ports": ports if mesh or mode != "vip" else []}}


@contextlib.contextmanager
def run_probe_services(
    session: Session,
    manager: str,
    nodes: Mapping[str, str],
    network_id: str,
    *,
    mesh: bool,
    excluded_nodes: Sequence[str],
    busybox: bool = False,
) -> Iterator[ProbeServices]:
    """Run two test services, with endpoint modes dnsrr and vip and a replica on every host, until the block
    ends.

    ``manager`` is the host that creates them. ``nodes`` maps node ids to hosts, and ``excluded_nodes`` are
    the ids of all other nodes. ``mesh``: the swarm has an ingress network. ``busybox``: the replicas reply
    with busybox's `nc`.

    Raises `EngineError` if the manager refuses, and `DeadlineExceeded` if a replica does not start.
    """
    run_id = token_hex(4)
    names = (f"overweave-probe-{run_id}-robin", f"overweave-probe-{run_id}-virtual")
    image = session.fleet.images.busybox if busybox else session.fleet.images.probe
    bodies = [
        build_probe_spec(
            name,
            image,
            network_id,
            run_id,
            mode=mode,
            mesh=mesh,
            excluded_nodes=excluded_nodes,
            busybox=busybox,
        )
        for name, mode in zip(names, ("dnsrr", "vip"), strict=True)
    ]
    with temporary.run_services(session, manager, bodies, run_id) as created:
        session.progress("", f"starting 2 services, each with a replica on all {len(nodes)} hosts")
        services = ProbeServices(names, nodes)
        _await_replicas(session.hosts[manager].engine, created, services, manager, session.clock)
        yield services


def _await_replicas(
    engine: Engine, created: list[str], services: ProbeServices, host: str, clock: Clock
) -> None:
    """Wait until the ``created`` services run on every node, and store their containers and ports in
    ``services``."""
    state = ""

    def are_all_running() -> bool:
        nonlocal state
        waiting: dict[str, str] = {}
        services.replicas = {name: [] for name in services.nodes.values()}
        robin, virtual = (inspect_service(engine, id_) for id_ in created)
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
        wait_until(
            are_all_running, what="replicas run", seconds=REPLICA_START_SECONDS, clock=clock, host=host
        )
    except DeadlineExceeded as e:
        e.message = f"not all replicas run after {REPLICA_START_SECONDS:g} s: {state}"
        e.hint = "`journalctl -u docker` on that host says why"
        raise


def check_all_paths(
    session: Session, site: SwarmSite, services: ProbeServices, call: ServiceCaller
) -> dict[str, dict[str, Verdict]]:
    """Call the test services from every host by DNS round robin, virtual address, host port and routing mesh,
    and return the verdicts by host.

    Names are tested from a container on the overlay, ports from the host itself.
    """
    nodes, cancel = services.nodes, session.cancel
    writers = {name: session.hosts[name] for name in nodes.values()}

    def check_from_host(caller: str) -> dict[str, Verdict]:
        """Call the test services from one host in all four ways, and return a verdict for each way."""
        robin, virtual = services.names
        at_random = site.facts.engines[caller].balances_with_nftables
        times, min_replicas = count_connections(len(nodes), at_random=at_random)
        lines = call(caller, {robin: 1, virtual: times})
        targets = {
            name: site.address(name, caller=caller)
            for name in (caller, *list_heavy_check_peers(tuple(writers), caller))
        }
        ports = {name: (address, services.ports.get(name, 0)) for name, address in targets.items()}
        mesh = {name: (address, services.mesh) for name, address in targets.items()}
        return {
            ROUND_ROBIN: matrix.judge_round_robin(_parse_answers(lines, robin), nodes),
            VIRTUAL_ADDRESS: matrix.judge_virtual_address(
                _parse_answers(lines, virtual), nodes, min_replicas=min_replicas
            ),
            HOST_PORT: matrix.judge_ports(
                _call_ports(writers[caller], ports, cancel), nodes, needs_local_replica=True
            ),
            MESH_PORT: site.adjust_mesh_verdict(
                matrix.judge_ports(
                    _call_ports(writers[caller], mesh, cancel), nodes, needs_local_replica=False
                )
            )
            if services.mesh
            else Verdict(False, "there is no routing mesh"),
        }

    outcome = run_parallel(writers, check_from_host, cancel=cancel)
    failed_hosts = {
        name: dict.fromkeys(PATH_KINDS, Verdict(False, to_safe_line(e.message, 200)))
        for name, e in outcome.errors.items()
    }
    return outcome.values | failed_hosts


def count_connections(replicas: int, *, at_random: bool) -> tuple[int, int]:
    """Return how often to connect to a virtual address, and how many replicas must then answer."""
    each = CONNECTIONS_AT_RANDOM if at_random else CONNECTIONS_IN_TURN
    times = min(each * replicas, MAX_CONNECTIONS)
    return times, times // each


def _parse_answers(lines: Sequence[str], service: str) -> dict[str, tuple[str, ...]]:
    """Collect one service's replies by address, from lines of the form NAME ADDRESS ANSWER."""
    answers: dict[str, tuple[str, ...]] = {}
    for line in lines:
        name, _, rest = line.partition(" ")
        address, _, word = rest.partition(" ")
        if name == service:
            answers[address] = (*answers.get(address, ()), word.strip())
    return answers


def _call_ports(reader: Reader, targets: Mapping[str, tuple[str, int]], cancel: CancelFlag) -> dict[str, str]:
    """Connect from the host to each address and port, and return the answers; "" for none."""

    def read_answer(name: str) -> str:
        """Connect to the named target's port and return its reply; "" for none."""
        address, port = targets[name]
        if not port:
            return ""
        try:
            with contextlib.closing(reader.stream(address, port)) as stream:
                stream.settimeout(ANSWER_SECONDS)
                return stream.recv(100).decode("ascii", "replace").strip()
        except NoWayToPorts:
            raise
        except (ConnectionProblem, OSError, EOFError):
            return ""

    outcome = run_parallel(targets, read_answer, cancel=cancel)
    for error in outcome.errors.values():
        if isinstance(error, NoWayToPorts):
            raise error
    # A place that failed for another reason counts as no answer, too.
    return dict.fromkeys(targets, "") | outcome.values
