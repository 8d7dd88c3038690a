"""Packs each host's shipment for the decided placement. Pure.

A kept project may have parts from several snapshots. A host gets the Compose files of one part. The services
of the others are its guests: Compose resolves their definitions beforehand, and our override holds these.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field
from functools import cached_property
from typing import NamedTuple

from overweave.agent.model.data_keys import PATH, parse_key
from overweave.agent.model.mount_paths import locate_mount
from overweave.agent.model.placement import ProjectRecord
from overweave.agent.model.shipping import list_scopes
from overweave.core.frozen import frozen
from overweave.projects.reading.model import Bundle
from overweave.projects.shipping.contents import pack_services
from overweave.projects.shipping.shipment import Shipment

from .decisions import Decisions
from .held import Definitions, hold_services
from .host_names import HostNames
from .member_names import MemberNames


class Guests(NamedTuple):
    """Services of one part on a host, and the files in which Compose finds them."""

    host: str
    services: Sequence[str]
    shipment: Shipment


def list_guests(decisions: Decisions) -> Iterator[Guests]:
    """Yield the services whose definitions `Packer` needs."""
    for host, names in decisions.local.items():
        for part in decisions.bundle.list_parts(names)[1:]:
            own = [name for name in names if name in part.services]
            yield Guests(host, own, pack_part(decisions, part, host))


def pack_part(decisions: Decisions, part: Bundle, host: str) -> Shipment:
    """Return the files that a host would get if the project had no other part."""
    names = [name for name in decisions.local[host] if name in part.services]
    return pack_services(
        part,
        names,
        _foresee_record(decisions, host, HostNames(decisions)),
        decisions.data.name_volumes(host, names),
        member_names=MemberNames(decisions).list_names(host),
    )


def _foresee_record(decisions: Decisions, host: str, names: HostNames) -> ProjectRecord:
    """Return a host's record with what its override has after the run. The container of `run` gets no
    other's host name."""
    record = decisions.states[host].record
    placement = record["placement"] | {"host_names": {} if decisions.intent.one_off else names.names}
    return record | {"host": host, "placement": placement, "kept_images": decisions.images.tags[host]}


@frozen
class Packer:
    """``resolved`` has the definitions of each host's guests."""

    decisions: Decisions
    resolved: Mapping[str, Sequence[Definitions]] = field(default_factory=dict, repr=False)

    @cached_property
    def member_names(self) -> MemberNames:
        return MemberNames(self.decisions)

    @cached_property
    def _host_names(self) -> HostNames:
        return HostNames(self.decisions)

    @cached_property
    def shipments(self) -> dict[str, Shipment]:
        """Those of the hosts that have services or files of the project."""
        local, states = self.decisions.local, self.decisions.states
        return {host: self.pack_host(host) for host in local if local[host] or states[host].has_files}

    def pack_host(self, host: str, without: Collection[str] = ()) -> Shipment:
        decisions, choices = self.decisions, self.decisions.intent.choices
        names = [name for name in decisions.local[host] if name not in without]
        renewed = [image for at, image in decisions.images.changed if at == host]
        held = hold_services(
            decisions.bundle, decisions.states[host], names, renewed, self.resolved.get(host, ())
        )
        shipment = pack_services(
            decisions.bundle,
            names,
            _foresee_record(decisions, host, self._host_names),
            decisions.data.name_volumes(host, names),
            held,
            decisions.bundle.list_parts(decisions.local[host])[0],
            self.member_names.list_names(host),
        )
        shipment.named |= {
            "replaced": shipment.locate_named(choices.replaced_paths),
            "deleted": shipment.locate_named(choices.deleted_paths),
        }
        shipment.vacated = self._list_vacated(host)
        return shipment

    def _list_vacated(self, host: str) -> list[str]:
        bundle, state = self.decisions.bundle, self.decisions.states[host]
        local = {*self.decisions.local[host]}
        paths = (
            locate_mount(state.record, parse_key(key).path)
            for key, storage in bundle.storage.items()
            if parse_key(key).kind == PATH
            and local.isdisjoint(storage.services)
            and key in state.data
            and not state.data[key].has_data
        )
        tops = {*paths}
        return [path for path in state.record["writable"] if list_scopes(path, tops)]
