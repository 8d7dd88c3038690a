"""Brings a project's leases on one network in line with its containers, and gives out addresses. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network
from itertools import islice

from overweave.agent.model.addresses import Claim, Lease, Pin, get_home
from overweave.agent.model.members import find_member_number
from overweave.agent.model.placement import Placement
from overweave.core.grouping import group_by_key
from overweave.network.planning.address_pools import derive_address6, is_in_pool, iter_free_addresses

from .fleet import Attached, FleetAddresses

CLOCK_MARGIN_SECONDS = 60
"""By so much the clocks of two users' machines may differ."""
SPARE_ADDRESSES = 8
"""So many of a host's pins are never lent."""


class Leases:
    """``leases`` is what the book is to have. The ``leaving`` containers count as gone, but still occupy
    their addresses. The user has given the ``fixed`` addresses to services, and none to the ``pinned``
    services. With ``has_all_members``, a host that was not asked is no longer in the network."""

    def __init__(
        self,
        fleet: FleetAddresses,
        project: str,
        placement: Placement,
        network: str,
        *,
        leaving: Collection[str] = (),
        fixed: Collection[str] = (),
        pinned: Collection[str] = (),
        skips_hosts: bool,
        has_all_members: bool = False,
    ) -> None:
        self.fleet, self.project, self.placement, self.network = fleet, project, placement, network
        self.skips_hosts = skips_hosts
        """Clients on a skipped host may still translate an idle address, so nobody may get that."""
        self._pinned = pinned
        self._has_all_members = has_all_members
        self._fixed, attached = fixed, fleet.list_attached(network)
        self._recorded = fleet.books.get(project, {}).get(network, {})
        self.occupants = group_by_key(
            (found.endpoint["address"], found)
            for found in attached
            if found.endpoint["address"] and found.endpoint["holds_for"] != project
        )
        self.members = [
            found
            for found in attached
            if self._is_member(found) and found.endpoint["container"] not in leaving
        ]
        """The containers whose addresses count as those of their services."""
        self.leases = dict(self._follow_containers())
        self._lent: set[str] = set()

    def _is_member(self, found: Attached) -> bool:
        placement, service = self.placement, found.endpoint["service"]
        return (
            found.endpoint["project"] == self.project
            and service not in placement["jobs"]
            and found.host not in placement["abandoned"].get(service, ())
        )

    def _follow_containers(self) -> Iterator[tuple[str, Lease]]:
        spans = {IPv4Network(network["span"]) for network in self.fleet.networks[self.network].values()}
        # Of a predecessor and its heir, the running one counts.
        ranked = sorted(self.members, key=lambda found: found.endpoint["is_client"])
        owners = {found.endpoint["address"]: found for found in ranked if found.endpoint["address"]}
        for address in sorted({*self._recorded, *owners} - {*self._fixed}):
            lease = self._recorded.get(address)
            if address in owners:
                lease = self._describe_owner(owners[address], lease)
            elif lease and any(IPv4Address(address) in span for span in spans):
                lease = self._describe_unowned(address, lease)
            else:
                lease = None  # The network was replaced.
            if lease:
                yield address, self._note_replica(lease)

    def find_member(self, found: Attached) -> int | None:
        """Return the number of the member that a container is; None if its service is in no set."""
        return find_member_number(self.placement, found.endpoint["service"], found.host)

    def _note_replica(self, lease: Lease) -> Lease:
        """Return a lease that says whose it is. An idle one stays that of the member which has left it."""
        number = find_member_number(self.placement, lease["service"], lease["host"])
        noted = lease.copy()
        if number is None:
            _follow_replica(noted, self.placement["services"].get(lease["service"], []))
        elif not (lease["is_idle"] and lease.get("member")):
            noted["member"] = number
        # It must win over its copies, and still tell when the address was left.
        return lease if noted == lease else noted | {"changed": lease["changed"] + 0.001}

    def _describe_owner(self, owner: Attached, former: Lease | None) -> Lease | None:
        """Return the lease of an address that a container has; None if the user has chosen it."""
        endpoint = owner.endpoint
        is_same = former is not None and former["service"] == endpoint["service"]
        is_pin = bool(former and former["is_pin"] and is_same and endpoint["is_asked"])
        is_pin |= former is None and self._has_unrecorded_pin(owner)
        # In a swarm, a container that is just being removed looks as if it had asked for its address.
        is_known = former is not None and former["container"] == endpoint["container"]
        if endpoint["is_asked"] and not (is_pin or is_known):
            return None
        lease = Lease(
            service=endpoint["service"],
            host=owner.host,
            container=endpoint["container"],
            address6=endpoint["address6"],
            is_pin=is_pin,
            is_idle=False,
            changed=former["changed"] if former else 0,
        )
        if former and "member" in former:
            lease["member"] = former["member"]
        if former and "has_fellows" in former:
            lease["has_fellows"] = former["has_fellows"]
        if former and "moved_to" in former:
            lease["moved_to"] = former["moved_to"]
        return lease if lease == former else self._stamp(lease)

    def _has_unrecorded_pin(self, owner: Attached) -> bool:
        """Return whether a container has a pin from its move to the network, which precedes all records."""
        endpoint, network = owner.endpoint, self.fleet.networks[self.network][owner.host]
        is_ours = endpoint["is_asked"] and endpoint["service"] in self._pinned
        return is_ours and is_in_pool(network, endpoint["address"])

    def _describe_unowned(self, address: str, lease: Lease) -> Lease | None:
        """Return what becomes of a lease whose address no member has; None if it ends."""
        placed = [] if self.placement["is_down"] else self.placement["services"].get(lease["service"], [])
        others = (found.endpoint for found in self.occupants.get(address, ()))
        is_lost = any((e["project"], e["service"]) != (self.project, lease["service"]) for e in others)
        if not lease["is_pin"] and (is_lost or not (placed or self.skips_hosts)):
            return None
        may_have_it = lease["host"] in placed and not self._has_all_members
        is_out_of_sight = may_have_it and lease["host"] not in self.fleet.surveys
        if lease["is_idle"] or is_out_of_sight or (not is_lost and self._has_heir(lease)):
            return lease
        return self._stamp(lease | {"is_idle": True})

    def _has_heir(self, lease: Lease) -> bool:
        """Return whether a stopped container without an address may yet get that of a lease."""
        return any(
            endpoint["container"] == lease["container"]
            or (lease["is_pin"] and (host, endpoint["service"]) == (lease["host"], lease["service"]))
            for host, endpoint in self.members
            if not endpoint["address"]
        )

    def _stamp(self, lease: Lease) -> Lease:
        """Return a lease that wins over its former copies, also if this machine's clock is behind."""
        return lease | {"changed": max(self.fleet.now, lease["changed"] + 0.001)}

    def grant_address(self, claim: Claim, began: float) -> Pin | None:
        """Lease an address to a container; None if none is left.

        An address that was left since the run ``began`` comes last: a client that remembers two replicas
        would reach the same one at both addresses. A member, though, gets its latest address back, and never
        that of another member. Another replica's address is given out only if the subnet has no other.
        """
        claimant = next((m for m in self.members if m.endpoint["container"] == claim["container"]), None)
        if not claimant or not (address := next(self._iter_choices(claimant, claim, began), "")):
            return None
        address6 = derive_address6(self.fleet.networks[self.network][claimant.host], address)
        former = self.leases.get(address)
        lease = Lease(
            service=claimant.endpoint["service"],
            host=claimant.host,
            container=claim["container"],
            address6=address6,
            is_pin=True,
            is_idle=False,
            changed=former["changed"] if former else 0,
        )
        self.leases[address] = self._note_replica(self._stamp(lease))
        pinned = claimant.endpoint | {"address": address, "address6": address6, "is_asked": True}
        self.members[self.members.index(claimant)] = Attached(claimant.host, pinned)
        for key, other in self.leases.items():
            if key != address and other["container"] == claim["container"] and not other["is_idle"]:
                self.leases[key] = self._stamp(other | {"is_idle": True})
        return Pin(address=address, address6=address6)

    def _iter_choices(self, claimant: Attached, claim: Claim, began: float) -> Iterator[str]:
        """Yield the addresses that a container can have, the best first."""
        network, service = self.fleet.networks[self.network][claimant.host], claimant.endpoint["service"]
        own = {
            address: lease
            for address, lease in sorted(self.leases.items(), key=lambda entry: entry[1]["changed"])
            if lease["is_pin"] and lease["service"] == service and is_in_pool(network, address)
        }
        sharers = self.occupants.get(claim["inherited"], ())
        if claim["inherited"] in own and all(
            (host, endpoint["project"], endpoint["service"]) == (claimant.host, self.project, service)
            for host, endpoint in sharers
        ):
            yield claim["inherited"]
        in_use = {*self.occupants, *self._lent, *(member.endpoint["address"] for member in self.members)}
        member = self.find_member(claimant)
        free = {a: lease for a, lease in own.items() if a not in in_use and lease.get("member") == member}
        yield from (a for a, lease in free.items() if not lease["is_idle"] and lease["host"] == claimant.host)
        if member:
            yield from (a for a in reversed(free) if self._can_follow_member(free[a], began))
        idle = [address for address, lease in free.items() if lease["is_idle"] and not self.skips_hosts]
        former = [address for address in idle if member or get_home(free[address]) == claimant.host]
        yield from (address for address in former if free[address]["changed"] < began)
        yield from iter_free_addresses(network, self.list_taken())
        yield from (*former, *idle)

    def _can_follow_member(self, lease: Lease, began: float) -> bool:
        """Return whether a member may take an idle address along. A swarm keeps those of a node that is down.
        A skipped host may translate any, unless it was in use until this run."""
        is_released = lease["is_idle"] and lease["host"] in self.fleet.surveys
        return is_released and (lease["changed"] >= began or not self.skips_hosts)

    def lend_address(self, service: str, host: str, keeper: str) -> Pin | None:
        """Return an idle address of a service, at which a keeper may run on a host. Clients translate it like
        any other. Containers need addresses more, so a new one is leased only from a pool with room."""
        network = self.fleet.networks[self.network].get(host)
        if not network:
            return None
        idle = (
            address
            for address, lease in sorted(self.leases.items(), key=lambda pair: pair[1]["container"] != keeper)
            if lease["is_idle"] and lease["is_pin"] and address not in (*self.occupants, *self._lent)
            if (lease["service"], get_home(lease)) == (service, host) and is_in_pool(network, address)
        )
        if not (address := next(idle, "")):
            free = [*islice(iter_free_addresses(network, self.list_taken()), SPARE_ADDRESSES + 1)]
            if len(free) <= SPARE_ADDRESSES:
                return None
            address = free[0]
        lease = Lease(
            service=service,
            host=host,
            container=keeper,
            address6=derive_address6(network, address),
            is_pin=True,
            is_idle=True,
            changed=self.leases[address]["changed"] if address in self.leases else 0,
        )
        self.leases[address] = self._note_replica(self._stamp(lease))
        return self.find_loan(keeper)

    def find_loan(self, keeper: str) -> Pin | None:
        """Return the address that a keeper was last lent, and keep it from all containers."""
        lent = [address for address, lease in self.leases.items() if lease["container"] == keeper]
        if not (address := max(lent, key=lambda address: self.leases[address]["changed"], default="")):
            return None
        self._lent.add(address)
        return Pin(address=address, address6=self.leases[address]["address6"])

    def list_taken(self) -> set[str]:
        """Return the addresses that no further service may get."""
        others = (
            book.get(self.network, {}) for name, book in self.fleet.books.items() if name != self.project
        )
        held = (found.endpoint["address"] for found in self.fleet.list_attached(self.network))
        return {*self.leases, *held, *self._fixed, *(address for leases in others for address in leases)}

    def end_forgotten(self) -> None:
        """End the idle leases that no running container can remember. All hosts must have been asked."""
        self.leases = {
            address: lease
            for address, lease in self.leases.items()
            if not lease["is_idle"]
            or address in self.occupants
            or address in self._lent
            or any(self.fleet.iter_clients(self.network, lease["changed"] + CLOCK_MARGIN_SECONDS))
        }


def _follow_replica(lease: Lease, hosts: Sequence[str]) -> None:
    """Note in a lease where its replica is, given the hosts of a service without members. Only a service's
    single replica moves. One that leaves its fellows has no successor, until its host gets one again."""
    if lease.pop("member", None) is not None:
        lease["has_fellows"] = True
    candidates = [get_home(lease), lease["host"]] if lease["is_idle"] else [lease["host"], get_home(lease)]
    candidates += [] if lease.get("has_fellows") else hosts
    if home := next((host for host in candidates if host in hosts), ""):
        lease.pop("moved_to", None)
        lease.pop("has_fellows", None)
        if home != lease["host"]:
            lease["moved_to"] = home
        if hosts[1:]:
            lease["has_fellows"] = True
