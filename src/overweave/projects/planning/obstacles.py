"""Finds what would keep a service from starting, before anything has changed. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import combinations, islice
from shlex import quote
from typing import NamedTuple

from overweave.agent.model.data_keys import (
    make_path_key,
    make_volume_key,
)
from overweave.agent.model.mount_paths import is_host_path, is_within
from overweave.agent.model.needs import EMPTY, FILE, FOLDER, MISSING, Holder, Needs, Ports
from overweave.core.declared_networks import PREDEFINED_NETWORKS
from overweave.core.errors import Refused
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.lookup import backend_of
from overweave.projects.data.plan import DataPlan
from overweave.projects.data.views import Location
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States, find_placement
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

Places = Mapping[str, Sequence[str]]
Pair = tuple[str, str]
"""A host and a service."""


class Claim(NamedTuple):
    """A service needs these ports of a host."""

    host: str
    service: str
    ports: Ports


class Lack(NamedTuple):
    """Something that is missing, in the words of its refusal. ``one_host`` stands for the host if that is
    the only one."""

    verb: str
    thing: str
    hint: str
    one_host: str = "the host"

    def refuse(self, pairs: Iterable[Pair]) -> Refused:
        """Return one refusal for all services that miss it, on all their hosts."""
        hosts, names = (list(dict.fromkeys(column)) for column in zip(*pairs, strict=True))
        subject = (
            f"services {abbreviate_names(names)} {self.verb}"
            if names[1:]
            else f"service {names[0]} {self.verb}s"
        )
        if hosts[1:]:
            return Refused(f"{subject} {self.thing} {', '.join(sorted(hosts))} lack", hint=self.hint)
        return Refused(f"{subject} {self.thing} {self.one_host} lacks", host=hosts[0], hint=self.hint)


def describe_needs(bundle: Bundle) -> Needs:
    """Return the question to a host about all that some service needs of it."""
    services = bundle.services.values()
    return {
        "ports": sorted({ports for service in services for ports in service.ports}),
        "paths": sorted({path for service in services for path in service.host_paths}),
        "names": sorted({service.container_name for service in services} - {""}),
        "volumes": sorted({name for service in services for name in service.external_volumes}),
        "mounted": sorted({path for name in bundle.services for path in _list_borrowed_paths(bundle, name)}),
        "line_files": sorted({path for service in services for path in service.host_inputs}),
        "networks": sorted(
            {name for service in services for name in service.networks} - {*PREDEFINED_NETWORKS}
        ),
    }


def _list_borrowed_paths(bundle: Bundle, name: str) -> Iterator[str]:
    """Yield the paths of the host that a service mounts, and that are no data of its project."""
    for mount in bundle.services[name].mounts.values():
        if is_host_path(mount.key) and not any(map(Location(mount.key).lies_in, bundle.storage)):
            yield mount.path


def _describe_ports(ports: Ports, other: Ports) -> str:
    return f"the port {max(ports.first, other.first)}/{ports.protocol}"


def list_claims(bundle: Bundle, places: Places) -> Iterator[Claim]:
    for name, hosts in places.items():
        service = bundle.services[name]
        for ports in service.ports if service.replicas else ():
            yield from (Claim(host, f"{name} of {bundle.name}", ports) for host in hosts)


def find_double_claims(claims: Iterable[Claim]) -> Iterator[Refused]:
    for one, other in combinations(claims, 2):
        if one.host == other.host and one.service != other.service and one.ports.overlaps(other.ports):
            yield Refused(
                f"{one.service} and {other.service} both publish {_describe_ports(one.ports, other.ports)}",
                host=one.host,
                hint="place them on different hosts, or change one of the ports",
            )


class ObstacleFinder:
    """Checks the services that are ``starting``. The containers of those that are ``leaving`` are removed
    first, and the ``neighbours`` are the run's other projects, whose ports `find_double_claims` compares.
    The run may be a drain, which has remedies of its own."""

    def __init__(
        self,
        bundle: Bundle,
        states: States,
        starting: Collection[Pair],
        leaving: Collection[Pair],
        neighbours: Collection[str],
        *,
        is_drain: bool = False,
    ) -> None:
        self._is_drain = is_drain
        self._bundle, self._states, self._leaving, self._neighbours = bundle, states, leaving, neighbours
        self._starting = [(host, name) for host, name in starting if bundle.services[name].replicas]

    def list_refusals(self, data: DataPlan, arriving: Collection[Pair]) -> Iterator[Refused]:
        """``arriving`` has each host and path that the run fills with data, also for another project."""
        filled = {(move.target, move.key) for move in data.moves}
        lacks: list[tuple[Lack, Pair]] = []
        for host, name in self._starting:
            service, state = self._bundle.services[name], self._states[host]
            if not state.machine:
                continue
            yield from self._check_ports(host, name)
            holder = state.name_holders.get(service.container_name)
            if holder and self._stays(host, name, holder):
                yield Refused(
                    f"service {name} of {self._bundle.name} can't get the name {service.container_name}: "
                    f"{self._describe_holder(holder)} has it",
                    host=host,
                    hint=self._advise(name, holder, "change the `container_name`"),
                )
            lacks += ((lack, (host, name)) for lack in self._list_lacks(host, name, filled))
            lacks += ((lack, (host, name)) for lack in self._list_empty_mounts(host, name, arriving))
        yield from (lack.refuse(pairs) for lack, pairs in group_by_key(lacks).items())

    def _list_lacks(self, host: str, name: str, filled: Collection[Pair]) -> Iterator[Lack]:
        """``filled`` has each host and key that gets data in this run."""
        service, state = self._bundle.services[name], self._states[host]
        for path in state.missing_paths:
            if path in service.host_paths and (host, make_path_key(path)) not in filled:
                hint = "put it there: of a project's files, `up` copies only those with a relative path"
                yield Lack("need", f"{to_safe_line(path)}, which", hint)
        for path in (path for path in state.utf16_files if path in service.host_inputs):
            hint = "the file there is in UTF-16, which Compose does not read: save it as UTF-8"
            yield Lack("need", f"{to_safe_line(path)} in UTF-8, which", hint)
        for volume in service.external_volumes:
            if volume in state.missing_volumes and (host, make_volume_key(volume)) not in filled:
                hint = f"`docker volume create {quote(volume)}` there makes an empty one"
                yield Lack("need", f"the external volume {to_safe_line(volume)}, which", hint)
        gateways = {use.address for use in self._bundle.summary.address_uses}
        asked = {ports.address for ports in service.ports} - gateways
        for address in sorted(asked.intersection(state.missing_addresses)):
            hint = "leave the address out, or place the service on the host that has it"
            yield Lack("need", f"the address {address} for a port, which", hint)

    def _list_empty_mounts(self, host: str, name: str, arriving: Collection[Pair]) -> Iterator[Lack]:
        """Yield the paths that another host has, and for which this one would give a service an empty
        folder."""
        for path in _list_borrowed_paths(self._bundle, name):
            is_filled = any(
                at == host and top and (is_within(path, top) or is_within(top, path)) for at, top in arriving
            )
            if not is_filled:
                yield from islice(self._compare_path(host, name, path), 1)

    def _compare_path(self, host: str, name: str, path: str) -> Iterator[Lack]:
        """Yield what a host lacks of a mounted path, compared with each of the others."""
        states, shown = self._states, to_safe_line(path)
        kinds = {at: state.path_kinds.get(path) for at, state in states.items()}
        if kinds[host] not in (MISSING, EMPTY):
            return
        placed = find_placement(states)["services"].get(name, [])
        former = [at for at in states if at in placed or states[at].list_containers(name)]
        for at in () if states[host].list_containers(name) else former:
            if kinds[at] in (FILE, FOLDER):
                hint = "put it there, or leave the service where it is"
                yield Lack("mount", f"{shown}, which {at} has and", hint, "this host")
        # One that has run on an empty folder may go on with it.
        if kinds[host] == EMPTY and (former or placed):
            return
        for at in (at for at in states if kinds[at] == FILE):
            hint = (
                "Docker would mount an empty folder in its place: put the file there, remove the mount, or "
                f"place the service on {at}"
            )
            yield Lack("mount", f"the file {shown}, which {at} has and", hint, "this host")
        for at in (at for at, other in self._starting if other == name and kinds[at] == FOLDER):
            if kinds[host] == MISSING:
                hint = f"put it there; if it may be empty, `mkdir -p {quote(shown)}` there says so"
                yield Lack("mount", f"the folder {shown}, which {at} has and", hint, "this host")

    def list_yielding(self) -> list[Pair]:
        """Return the services that have to stop early, because another one takes over a port of theirs."""
        return sorted(
            {
                (host, holder.service)
                for host, name in self._starting
                for _, _, holder in self._list_holders(host, name)
                if holder.project == self._bundle.name and holder.service != name
            }.intersection(self._starting)
        )

    def _list_holders(self, host: str, name: str) -> Iterator[tuple[Ports, Ports, Holder]]:
        for wanted in self._bundle.services[name].ports:
            held = self._states[host].port_holders
            yield from ((wanted, ports, holder) for ports, holder in held if wanted.overlaps(ports))

    def _stays(self, host: str, name: str, holder: Holder) -> bool:
        is_own = holder.project == self._bundle.name
        return not (is_own and (holder.service == name or (host, holder.service) in self._leaving))

    def _check_ports(self, host: str, name: str) -> Iterator[Refused]:
        service = self._bundle.services[name]
        if service.ports and service.replicas > 1:
            yield Refused(
                f"each of the {service.replicas} replicas of {name} would publish "
                f"{_describe_ports(service.ports[0], service.ports[0])}",
                host=host,
                hint="replicas count for each host: take one, and place the service on more hosts; "
                "`--spread` divides those of a new service among the hosts",
            )
        for ports in service.update.port_ranges:
            if ports.size < service.replicas:
                yield Refused(
                    f"the {service.replicas} replicas of {name} would share the {ports.size} ports "
                    f"{ports.first}-{ports.last}/{ports.protocol}",
                    host=host,
                    hint="give the range one port for each replica",
                )
        yielding = self.list_yielding()
        holders = {
            holder: _describe_ports(wanted, ports)
            for wanted, ports, holder in self._list_holders(host, name)
            if self._stays(host, name, holder)
            and holder.project not in self._neighbours
            and not (holder.project == self._bundle.name and (host, holder.service) in yielding)
        }
        for holder, port in holders.items():
            yield Refused(
                f"service {name} can't get {port} here: {self._describe_holder(holder)} has it",
                host=host,
                hint=self._advise(name, holder, "publish another port"),
            )

    def _describe_holder(self, holder: Holder) -> str:
        is_foreign = holder.project not in ("", self._bundle.name)
        return to_safe_line(holder.description + f" of the project {holder.project}" * is_foreign)

    def _advise(self, name: str, holder: Holder, change: str) -> str:
        if self._is_drain:
            service = quote(f"{self._bundle.name}/{name}")
            return f"`--to HOST` takes another host, and `--stay {service}` leaves the service where it is"
        is_orphan = holder.project == self._bundle.name and holder.service not in self._bundle.services
        return "--remove-orphans removes that" if is_orphan else f"{change}, or place the service elsewhere"


def check_gateway_ports(bundle: Bundle, places: Places, facts: FleetFacts) -> Iterator[Finding]:
    """Report the services that count on their host's address on one of the project's networks, which is its
    gateway. On one host, all containers of the network reach it, and it reaches them."""
    is_overlay, why = backend_of(facts.fleet).traits.scope != "local", "hosts have no address on an overlay"
    for use in (use for use in bundle.summary.address_uses if use.service in places):
        hosts = places[use.service]
        if is_overlay:
            report = error if use.is_published else warning
            yield report("placement.gateway", str(use), matters=why, fix=use.fix)
        elif use.is_published and {*facts.fleet.names} - {*hosts}:
            matters = (
                f"each host has that address, so only containers on {abbreviate_names(hosts)} reach the port"
            )
            yield warning("placement.gateway", str(use), matters=matters, fix=use.fix)


def find_name_clashes(bundle: Bundle, places: Places, facts: FleetFacts) -> Iterator[Refused]:
    """Refuse the services on several hosts if a network takes each container's name only once. Compose gives
    the containers of all hosts the same names."""
    for name, hosts in places.items() if backend_of(facts.fleet).traits.unique_names else ():
        service = bundle.services[name]
        if len(hosts) > 1 and service.replicas and {*service.networks} - {*PREDEFINED_NETWORKS}:
            yield Refused(
                f"service {name} can't run on {abbreviate_names(hosts)}: its containers have the same name "
                "on each host, and with a cluster store, a name can be on a network only once",
                hint=f"`--place {quote(f'{bundle.name}/{name}={hosts[0]}')}` runs it on one host; a swarm "
                "and a routed network have no such limit",
            )


def find_missing_networks(
    bundle: Bundle, places: Places, facts: FleetFacts, planned: Collection[str]
) -> Iterator[Refused]:
    """Refuse the external networks that some service's host lacks. The run creates the ``planned`` ones."""
    for name in sorted({*bundle.summary.external} - {*planned, *PREDEFINED_NETWORKS}):
        found = {host: network for host, own in facts.hosts.items() if (network := own.network(name))}
        users = [service for service in places if name in bundle.services[service].networks]
        lacking = sorted({host for service in users for host in places[service]} - found.keys())
        if lacking and not any(network.spans_hosts for network in found.values()):
            command = f"overweave apply-networks --external {quote(name)}{' --replace' if found else ''}"
            yield Refused(
                f"the external network {name} of {', '.join(users)} is missing on {', '.join(lacking)}",
                hint=f"`{command}` creates it on all hosts",
            )
