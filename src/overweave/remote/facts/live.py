"""The facts of a live overlay: containers, namespaces and journals of all hosts, and the store's records."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from functools import cached_property

from overweave.core.command import query_script
from overweave.core.errors import EngineError, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.protocols import Reader, unless_gone
from overweave.remote.facts.store.records import Endpoint, Network, Records
from overweave.remote.facts.swarm.contents import Assigned

from . import attachments, containers, namespaces
from .attachments import Attachment
from .docker_unit import UNIT
from .fleet import FleetFacts
from .namespaces import Namespace
from .parsing import reading_answer

NAMED = "/run/netns/*"
"""Namespaces that a user named, or that a killed program left."""
_JOURNAL = """\
journal() { journalctl -o cat --no-pager "$@" 2> /dev/null; }
if [ "$(systemctl show -p ActiveState --value "$1")" = active ]; then
  # An earlier engine may have had the same PID. systemd has had invocation IDs since version 232.
  run=$(systemctl show -p InvocationID --value "$1")
  journal "_PID=$(systemctl show -p MainPID --value "$1")" ${run:+"_SYSTEMD_INVOCATION_ID=$run"} -n 2000 |
    tail -c 150000
else
  journal -u "$1" -n 50 | awk '
    /: (Succeeded|Deactivated successfully)[.]$/ { said = ""; next }
    { said = said $0 "\\n" }
    END { printf "%s", said }'
fi
"""
JOURNAL = query_script(_JOURNAL, UNIT)
"""The last 2000 lines of the running engine's journal since its start. Of an engine that is down, what its
unit has logged since the engine last stopped cleanly."""


@frozen
class HostLive:
    """The live facts of one host.

    - ``attachments`` is None if the engine does not answer.
    - ``host`` is the host's own namespace. ``docker`` has those in Docker's folder by name, and ``named``
      those under `NAMED` by path.
    - ``inspected`` has the endpoints of the containers that were inspected by name.
    - ``peers``, only in a swarm, has the addresses that its engine sees in the gossip of each network, by the
      network's id.
    """

    attachments: tuple[Attachment, ...] | None
    host: Namespace | None
    docker: Mapping[str, Namespace]
    named: Mapping[str, Namespace]
    journal: str = ""
    inspected: frozenset[str] = frozenset()
    peers: Mapping[str, frozenset[str]] = field(default_factory=dict)


@frozen
class Live:
    """The live facts of a fleet.

    - ``facts`` are those that `fab status` needs.
    - ``records`` is None if the store does not answer.
    - ``chosen`` has the addresses that a deployment would now make the engines advertise.
    - ``assigned``, only in a swarm, has the addresses that its managers assigned, by the network's id.
    - ``aliases``, only for doctor, has those of Compose's containers, by the endpoint's id.
    """

    facts: FleetFacts
    hosts: Mapping[str, HostLive]
    records: Records | None
    chosen: Mapping[str, str] = field(default_factory=dict)
    assigned: Mapping[str, Assigned] = field(default_factory=dict)
    aliases: Mapping[str, frozenset[str]] = field(default_factory=dict)

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    def with_fleet(self, fleet: Fleet) -> Live:
        return replace(self, facts=self.facts.with_fleet(fleet))

    @property
    def networks(self) -> Mapping[str, Network]:
        """The recorded overlays by id."""
        return self.records.networks if self.records else {}

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        """The recorded endpoints."""
        return self.records.endpoints if self.records else ()

    @cached_property
    def vteps(self) -> Mapping[str, str]:
        """The addresses that the running engines advertise. Engines that advertise none are left out."""
        advertised = {name: self.facts.hosts[name].advertised for name in self.hosts}
        return {name: address for name, address in advertised.items() if address}

    @cached_property
    def participating(self) -> tuple[str, ...]:
        """Hosts whose running engine has a cluster store, is in a swarm, or has a slice."""
        hosts = self.facts.hosts.items()
        return tuple(
            name for name, host in hosts if host.member.active or host.uses_store or host.routed.there
        )


def gather_overlay(reader: Reader, *, engine_died: bool = False) -> HostLive:
    """Needs one round trip, and one call to the engine, unless that has died: the call would hang.

    Raises `ConnectionProblem` if the host can't be reached. Raises `OverweaveError` if not even the host's
    own namespace can be read: then it is unknown which FDB entries exist.
    """
    try:
        of_engine = None if engine_died else reader.engine.containers()
    except EngineError:
        of_engine = None
    wanted = namespaces.ask("", namespaces.OVERLAYS, NAMED)
    listing, journal = reader.ask(wanted.query, JOURNAL)
    host = reader.host.name
    with reading_answer("the engine's containers make no sense", "`docker ps -a`", OverweaveError, host=host):
        attached = None if of_engine is None else attachments.parse_attachments(of_engine)
    spaces = namespaces.all_of_host(listing, wanted.mark, host)
    return HostLive(
        attachments=attached,
        host=spaces.pop(namespaces.HOST, None),
        docker={name: namespace for name, namespace in spaces.items() if not name.startswith("/")},
        named={name: namespace for name, namespace in spaces.items() if name.startswith("/")},
        journal=journal.stdout,
    )


def inspect(reader: Reader, names: Iterable[str]) -> frozenset[str]:
    """The ids of the endpoints of these containers. While a container starts, the engine already knows its
    endpoints, but does not list them yet. A container that does not exist has none. Raises `EngineError` if
    the engine can't tell."""
    ids = set()
    for name in names:
        container = unless_gone(containers.inspect, reader.engine, reader.host.name, name)
        endpoints = container.endpoints if container else ()
        ids |= {endpoint.id for endpoint in endpoints if endpoint.id}
    return frozenset(ids)
