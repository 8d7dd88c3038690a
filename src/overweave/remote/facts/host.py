"""All facts of one host: one round trip of commands, and a few calls to its engine."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import field
from functools import cache, cached_property
from ipaddress import ip_address
from pkgutil import resolve_name
from posixpath import basename
from typing import Any

from overweave.core import registry
from overweave.core.command import query_script
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.parallel import start_in_background
from overweave.core.protocols import Reader
from overweave.remote.facts.swarm import certificate
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.facts.swarm.nodes import SwarmMembership
from overweave.remote.packages import manager_question

from . import needed_subnets
from .base.absent import Absent
from .base.parsing import PARSE_ERRORS, describe_parse_error, normalize_ip, normalize_ipv4
from .base.parts import FactsWithParts
from .base.question import Answers, Question, ask_all, make_success_question
from .docker import docker_unit, engine, peers
from .docker.daemon_json import DAEMON_JSON, DaemonJson
from .docker.docker_unit import DockerUnit
from .docker.dockerd import add_dockerd_facts, add_supported_stores, dockerd_question
from .docker.engine import Container, Engine, NetworkFact
from .docker.engine_death import await_engine
from .docker.peers import Peers
from .installed import (
    address_unit,
    boot_unit,
    declared_networks,
    fence,
    guard,
    monitor,
    mtu_probing,
    openings,
    projects,
    tunnel,
    tunnel_decline,
)
from .installed.address_unit import AddressUnit
from .installed.boot_unit import BootUnit
from .installed.declared_networks import DeclaredState
from .installed.fence import Fence
from .installed.guard import GuardFacts
from .installed.monitor import MonitorFacts
from .installed.openings import Openings
from .installed.projects import ProjectFacts
from .installed.tunnel import TunnelFacts
from .needed_subnets import NeededSubnet
from .net import interfaces, routing
from .net.interfaces import Interfaces, Route
from .system import before, dns, identity, python
from .system.before import Before
from .system.identity import Identity
from .system.python import PythonFacts
from .system.service import NetworkAgentFacts

_FOREIGN_FOLDER_SCRIPT = (
    'test -d "$1" && cd "$1" && { test ! -e "$2" -a ! -e "$3" || ls -A | grep -qvxF -e "$2" -e "$3"; }'
)
_DROP_INS = (basename(docker_unit.DROP_IN), basename(docker_unit.FORMER_DROP_IN))
QUESTIONS: dict[str, Question[Any]] = {
    "identity": identity.question,
    "interfaces": interfaces.question,
    "policy_routes": routing.policy_routes_question,
    "daemon_json": DAEMON_JSON,
    "before": before.question,
    "moving": before.MOVING,
    "rejoining": before.REJOINING,
    "drop_in_folder": make_success_question(
        query_script(_FOREIGN_FOLDER_SCRIPT, docker_unit.DROP_IN_FOLDER, *_DROP_INS)
    ),
    "boot": boot_unit.question,
    "address_unit": address_unit.question,
    "mtu_probing": mtu_probing.question,
    "mtu_probing_lost": mtu_probing.lost_question,
    "has_slow_sudo": dns.slow_sudo_question,
    "fence": fence.question,
    "guard": guard.question,
    "notes": declared_networks.question,
    "node_certificate": certificate.question,
    "peers": peers.question,
    "tunnel": tunnel.question,
    "declines_tunnel": tunnel_decline.question,
    "package_manager": manager_question,
    "python": python.question,
    "monitor": monitor.question,
    "openings": openings.question,
    "projects": projects.question,
}
"""The question for each field of `HostFacts` that needs nothing else."""
PARTS = "parts"
ADVERTISE_FLAG = "--cluster-advertise="


@frozen
class HostFacts(FactsWithParts):
    """The observed state of one host: its Docker engine, its interfaces, and what Overweave has installed.

    - ``reached_at``: the address at which ssh reaches the host.
    - ``before``: the record of what the host had before its first deployment, if there is one.
    - ``drop_in_folder``: whether docker.service has a drop-in folder in /etc, unless that holds only
      Overweave's drop-ins.
    - ``moving``: whether the host is migrating from a cluster store to a swarm.
    - ``rejoining``: whether the host has begun to leave its swarm in order to rejoin with another address.
    - ``mtu_probing``: whether the systemd unit that turns on TCP MTU probing is installed.
    - ``mtu_probing_lost``: whether the kernel has it off in spite of that unit.
    - ``has_slow_sudo``: whether each sudo waits for the lookup of the host's own name.
    - ``declines_tunnel``: whether the host remembers that the user wants no tunnel, even on a public network.
    - ``node_certificate``: the engine's swarm certificate; None without one.
    - ``policy_routes``: the routes to subnets outside the main routing table, such as those of VPNs.
    - ``package_manager``: the package manager's command, such as ``dnf``; "" if none is recognized.
    """

    name: str
    reached_at: str
    identity: Identity
    unit: DockerUnit | Absent
    interfaces: Interfaces
    engine: Engine | Absent
    daemon_json: DaemonJson
    before: Before | None
    drop_in_folder: bool
    boot: BootUnit = field(default_factory=BootUnit)
    address_unit: AddressUnit = field(default_factory=AddressUnit)
    notes: DeclaredState = field(default_factory=DeclaredState)
    moving: bool = False
    node_certificate: NodeCertificate | None = None
    peers: Peers = field(default_factory=Peers)
    tunnel: TunnelFacts = field(default_factory=TunnelFacts)
    rejoining: bool = False
    policy_routes: tuple[Route, ...] = ()
    python: PythonFacts = field(default_factory=PythonFacts)
    monitor: MonitorFacts = field(default_factory=MonitorFacts)
    mtu_probing: bool = False
    openings: Openings = field(default_factory=Openings)
    package_manager: str = ""
    projects: ProjectFacts = field(default_factory=ProjectFacts)
    fence: Fence = field(default_factory=Fence)
    mtu_probing_lost: bool = False
    has_slow_sudo: bool = False
    declines_tunnel: bool = False
    guard: GuardFacts = field(default_factory=GuardFacts)

    @property
    def fenced(self) -> frozenset[str]:
        """The addresses of lost hosts whose gossip the host drops, or should."""
        return self.fence.listed | self.fence.dropped

    @cached_property
    def known(self) -> tuple[NeededSubnet, ...]:
        """The subnets that the host itself needs to reach, and that container networks should therefore not
        overlap."""
        return needed_subnets.list_needed_subnets(self)

    @property
    def running(self) -> bool:
        """Whether the host's engine is running."""
        return isinstance(self.engine, Engine) and self.engine.running

    @property
    def containers(self) -> tuple[Container, ...]:
        return self.engine.containers if isinstance(self.engine, Engine) else ()

    @property
    def networks(self) -> tuple[NetworkFact, ...]:
        return self.engine.networks if isinstance(self.engine, Engine) else ()

    def network(self, name: str) -> NetworkFact | None:
        """Return the host's Docker network with this name, or None."""
        return next((network for network in self.networks if network.name == name), None)

    @property
    def drop_in(self) -> str:
        """The text of Overweave's drop-in for docker.service, "" without one."""
        return self.unit.drop_in if isinstance(self.unit, DockerUnit) else ""

    @property
    def ipv4_addresses(self) -> set[str]:
        return {str(a.ip) for interface in self.interfaces.all for a in interface.addresses}

    @property
    def uses_store(self) -> bool:
        """Whether its running engine has the flags of a cluster store."""
        return isinstance(self.unit, DockerUnit) and self.unit.uses_store

    @property
    def member(self) -> SwarmMembership:
        """The engine's swarm membership; an empty one if it is in no swarm."""
        return self.engine.member if isinstance(self.engine, Engine) else SwarmMembership()

    @property
    def network_agent(self) -> NetworkAgentFacts | None:
        """The state of the service by which a backend connects the host without the engine, if it has one."""
        return next((p for p in self.parts.values() if isinstance(p, NetworkAgentFacts) and p.there), None)

    @property
    def advertised(self) -> str:
        """The host address that the running engine advertises to other engines; "" without one.

        This is the address currently used for gossip and container traffic, even if a deployment would now
        choose another. In a swarm it is the data path (VXLAN) address, which defaults to the address with
        which the node joined.
        """
        if self.member.active:
            node_certificate = self.node_certificate
            return (node_certificate.data_path if node_certificate else "") or normalize_ip(
                self.member.address
            )
        if (agent := self.network_agent) and agent.advertised and not self.uses_store:
            return agent.advertised
        flags = self.unit.arguments if isinstance(self.unit, DockerUnit) else ()
        flag = next((a.partition("=")[2] for a in flags if a.startswith(ADVERTISE_FLAG)), "")
        address_or_interface = flag.rpartition(":")[0] or flag
        interface = self.interfaces.named(address_or_interface)
        if interface is not None:
            return next((str(address.ip) for address in interface.addresses), "")
        return normalize_ipv4(address_or_interface)

    def is_behind(self, address: str) -> bool:
        """Return whether an address that the host lacks seems to be that of its NAT router.

        That is assumed if ssh reaches the host there, or if the address is public while the host has only
        private ones.
        """
        if not address or self.interfaces.find_by_address(address) or ip_address(address).is_loopback:
            return False
        host_addresses = (a.ip for interface in self.interfaces.all for a in interface.addresses)
        # Routers don't translate IPv6 as they do IPv4: a public address that the host lacks is a lost one.
        is_public = (
            bool(normalize_ipv4(address))
            and ip_address(address).is_global
            and not any(a.is_global for a in host_addresses)
        )
        return is_public or address == self.reached_at


@cache
def _load_backend_questions() -> tuple[Question[Any], ...]:
    """Return the questions of all built-in backends. Their answers decide which one a fleet uses."""
    return tuple(question for path in registry.HOST_QUESTIONS for question in resolve_name(path))


def _run_host_queries(reader: Reader, kept: Collection[str]) -> Answers:
    """Run the read-only shell commands for a host's facts, except the ``kept`` ones, in one round trip."""
    own = (question for fact, question in QUESTIONS.items() if fact not in kept)
    of_backends = () if PARTS in kept else _load_backend_questions()
    return ask_all(reader, docker_unit.question, dockerd_question, *own, *of_backends)


def _query_host_and_engine(reader: Reader, kept: Collection[str]) -> tuple[Answers, Engine | Absent]:
    """Run the host's shell queries and call its Docker API in parallel, and return both results.

    If the engine started just then, as when our call wakes it through docker.socket, whichever of the two
    still saw it down is repeated.
    """
    pending_engine = start_in_background(lambda: engine.fetch_engine_facts(reader.engine))
    answers = _run_host_queries(reader, kept)
    unit, dockerd = answers[docker_unit.question], answers[dockerd_question]
    if isinstance(dockerd, Absent):
        return answers, dockerd
    engine_facts = await_engine(
        pending_engine, reader, active=not isinstance(unit, DockerUnit) or unit.active
    )
    if isinstance(unit, DockerUnit):
        if engine_facts.running and not unit.active:
            answers = _run_host_queries(reader, kept)
        elif unit.active and not (engine_facts.running or engine_facts.hangs or engine_facts.last_words):
            # It may also have crashed during the first call, before its journal had the reason.
            second_call = start_in_background(lambda: engine.fetch_engine_facts(reader.engine))
            engine_facts = await_engine(second_call, reader, active=False)
    return answers, add_dockerd_facts(engine_facts, dockerd)


def select_unaffected_facts(host: HostFacts, affected: Collection[str]) -> dict[str, Any]:
    """Return the fields that still hold after a plan with these `Done.affected_facts`."""
    return {fact: getattr(host, fact) for fact in {*QUESTIONS, PARTS} - {*affected, "interfaces"}}


def gather_host(reader: Reader, known: Engine | None = None, kept: Mapping[str, Any] = {}) -> HostFacts:
    """Gather all facts of one host. If ``known`` is given, the engine is not queried again. Nor
    are the fields in ``kept``.

    Raises `ConnectionProblem` if the host can't be reached.
    """
    name = reader.host.name
    try:
        answers, engine_facts = (
            (_run_host_queries(reader, kept), known) if known else _query_host_and_engine(reader, kept)
        )
        fields = {fact: answers[question] for fact, question in QUESTIONS.items() if fact not in kept}
        if PARTS not in kept:
            fields[PARTS] = {type(part): part for part in (answers[q] for q in _load_backend_questions())}
        return HostFacts(
            name=name,
            reached_at=reader.reached_at,
            unit=docker_unit.confirm_stray_threads(answers[docker_unit.question], reader),
            engine=add_supported_stores(engine_facts, reader),
            **fields,
            **kept,
        )
    except OverweaveError as e:
        e.host = e.host or name
        raise
    except (*PARSE_ERRORS, ArithmeticError) as e:
        raise OverweaveError(
            f"the host's answer can't be read: {describe_parse_error(e)}",
            host=name,
            hint="please report this with the output of `ip -json address` and `docker info`",
        ) from e
