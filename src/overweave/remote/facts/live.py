"""The facts of a live overlay: containers, namespaces and journals of all hosts, and the store's records."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from functools import cached_property

from overweave.core.command import query_script
from overweave.core.errors import EngineError, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.protocols import Reader, call_ignoring_404
from overweave.remote.facts.store.records import EndpointRecord, NetworkRecord, Records
from overweave.remote.facts.swarm.contents import AssignedAddresses

from .base.parsing import translate_parse_errors
from .docker import attachments, containers, sidecars
from .docker.attachments import Attachment, EndpointNames
from .docker.docker_unit import UNIT
from .fleet import FleetFacts
from .net import namespaces
from .net.namespaces import Namespace

NAMED_NETNS_GLOB = "/run/netns/*"
"""Namespaces that a user named, or that a killed program left."""
_JOURNAL_SCRIPT = """\
# With the log drivers journald and syslog, the engine's other transports have the containers' lines.
journal() { journalctl -o cat --no-pager _TRANSPORT=stdout "$@" 2> /dev/null; }
if [ "$(systemctl show -p ActiveState --value "$1")" = active ]; then
  # An earlier engine may have had the same PID. systemd has had invocation IDs since version 232.
  run=$(systemctl show -p InvocationID --value "$1")
  journal "_PID=$(systemctl show -p MainPID --value "$1")" ${run:+"_SYSTEMD_INVOCATION_ID=$run"} -n 2000 |
    tail -c 150000
else
  journal "_SYSTEMD_UNIT=$1" + _PID=1 "UNIT=$1" -n 50 | awk '
    /: (Succeeded|Deactivated successfully)[.]$/ { said = ""; next }
    { said = said $0 "\\n" }
    END { printf "%s", said }'
fi
"""
ENGINE_JOURNAL_QUERY = query_script(_JOURNAL_SCRIPT, UNIT)
"""Reads the last 2000 lines that the running engine has logged since its start. If the engine is down, reads
what its unit has logged since the engine last stopped cleanly."""


@frozen
class HostLive:
    """A snapshot of one host's container attachments, network namespaces and Docker log.

    - ``attachments``: the connections of containers to networks; None if the engine does not answer.
    - ``host``: the host's own network namespace.
    - ``docker``: the namespaces of Docker's overlays, by name.
    - ``named``: the namespaces under `NAMED_NETNS_GLOB`, by path.
    - ``journal``: the end of the engine's log.
    - ``inspected``: the endpoint IDs of the containers that were inspected by name. In a swarm, the IDs of
      the engine's own endpoints.
    - ``peers``: the addresses that the engine sees in each network's gossip, by network ID; empty outside a
      swarm.
    - ``stranded``: the result of `find_stranded_sidecars`.
    """

    attachments: tuple[Attachment, ...] | None
    host: Namespace | None
    docker: Mapping[str, Namespace]
    named: Mapping[str, Namespace]
    journal: str = ""
    inspected: frozenset[str] = frozenset()
    peers: Mapping[str, frozenset[str]] = field(default_factory=dict)
    stranded: Mapping[str, str] = field(default_factory=dict)


@frozen
class Live:
    """A snapshot of the running overlay: every host's containers and namespaces, and the networks and
    endpoints that the cluster has recorded.

    - ``facts``: the general facts about the hosts, as `overweave status` needs them.
    - ``records``: the cluster's shared state; None if the cluster store does not answer.
    - ``chosen``: the addresses that a deployment would now make the engines advertise.
    - ``assigned``: the addresses that the swarm's managers assigned, by network ID; empty outside a swarm.
    - ``aliases``: the DNS names of the users' containers, by endpoint ID; gathered only for `overweave
      doctor`.
    """

    facts: FleetFacts
    hosts: Mapping[str, HostLive]
    records: Records | None
    chosen: Mapping[str, str] = field(default_factory=dict)
    assigned: Mapping[str, AssignedAddresses] = field(default_factory=dict)
    aliases: Mapping[str, EndpointNames] = field(default_factory=dict)

    @property
    def fleet(self) -> Fleet:
        """The hosts that these facts are about, with their desired configuration."""
        return self.facts.fleet

    def with_fleet(self, fleet: Fleet) -> Live:
        """Return a copy of these facts with the fleet replaced."""
        return replace(self, facts=self.facts.with_fleet(fleet))

    @property
    def networks(self) -> Mapping[str, NetworkRecord]:
        """The overlay networks in the cluster's shared state, by ID; empty if that could not be read."""
        return self.records.networks if self.records else {}

    @property
    def endpoints(self) -> tuple[EndpointRecord, ...]:
        """The container endpoints in the cluster's shared state; empty if that could not be read."""
        return self.records.endpoints if self.records else ()

    @cached_property
    def vteps(self) -> Mapping[str, str]:
        """The addresses that the running engines advertise. Engines that advertise none are left out."""
        advertised = {name: self.facts.hosts[name].advertised for name in self.hosts}
        return {name: address for name, address in advertised.items() if address}

    @cached_property
    def participating(self) -> tuple[str, ...]:
        """The names of the hosts whose running engine uses a cluster store or is in a swarm, or that are part
        of a routed network."""
        hosts = self.facts.hosts.items()
        return tuple(
            name for name, host in hosts if host.member.active or host.uses_store or host.network_agent
        )


def gather_overlay(reader: Reader, *, engine_died: bool = False) -> HostLive:
    """Gather a host's container attachments, network namespaces and engine journal.

    Without sidecars, this takes one round trip and one call to the engine. With ``engine_died`` the call is
    skipped, because it would hang.

    Raises `ConnectionProblem` if the host can't be reached. Raises `OverweaveError` if not even the host's
    own namespace can be read: then it is unknown which FDB entries exist.
    """
    try:
        raw_containers = None if engine_died else reader.engine.containers()
    except EngineError:
        raw_containers = None
    namespace_query = namespaces.build_namespace_query("", namespaces.ALL_OVERLAYS, NAMED_NETNS_GLOB)
    listing, journal = reader.ask(namespace_query.query, ENGINE_JOURNAL_QUERY)
    host = reader.host.name
    with translate_parse_errors(
        "the engine's containers make no sense", "`docker ps -a`", OverweaveError, host=host
    ):
        attached = None if raw_containers is None else attachments.parse_attachments(raw_containers)
        stranded = sidecars.find_stranded_sidecars(reader, raw_containers or ())
    namespaces_by_name = namespaces.parse_host_namespaces(listing, namespace_query.mark, host)
    return HostLive(
        attachments=attached,
        host=namespaces_by_name.pop(namespaces.HOST_NAMESPACE, None),
        docker={name: namespace for name, namespace in namespaces_by_name.items() if namespace.is_overlay},
        named={name: namespace for name, namespace in namespaces_by_name.items() if not namespace.is_overlay},
        journal=journal.stdout,
        stranded=stranded,
    )


def inspect_endpoint_ids(reader: Reader, names: Iterable[str]) -> frozenset[str]:
    """Inspect the named containers and return the ids of their endpoints.

    While a container starts, the engine already knows its endpoints, but does not list them yet. A container
    that does not exist has none. Raises `EngineError` if the engine can't tell.
    """
    ids = set()
    for name in names:
        container = call_ignoring_404(containers.inspect_container, reader.engine, reader.host.name, name)
        endpoints = container.endpoints if container else ()
        ids |= {endpoint.id for endpoint in endpoints if endpoint.id}
    return frozenset(ids)
