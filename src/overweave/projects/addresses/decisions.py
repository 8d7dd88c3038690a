"""Decides what all hosts are to have of a project's addresses, and finds those that lack it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field
from typing import NamedTuple

from overweave.agent.model.addresses import Book, Grants, Pin, Question, Target, Translation, compose_tables
from overweave.core.frozen import frozen

from .fleet import Attached, FleetAddresses
from .leases import Leases
from .translations import choose_holders, translate_addresses

START_MARGIN_SECONDS = 5
"""A client that started so shortly before an address was left may have missed the last translations."""


@frozen
class AddressScope:
    """What a run knows beyond the hosts' surveys.

    - ``fixed``: the project's networks, each with the addresses that the user has given to services.
    - ``pinned``: the services that have no such address.
    - ``has_all_hosts``: it is known to skip none.
    - ``seconds``: for how long it may hide a container.
    - ``began``: its start, in seconds since the epoch.
    """

    fixed: Mapping[str, Collection[str]] = field(default_factory=dict)
    has_all_hosts: bool = False
    seconds: float = 0
    began: float = 0
    pinned: Collection[str] = ()


class Mistranslation(NamedTuple):
    """A client sends an ``address`` to the wrong place, or lacks its translation."""

    client: Attached
    address: str
    present: str
    wanted: Translation | None


class AddressDecisions:
    """The leases, translations and holders of a project, by network.

    The hosts ask ``questions`` in the middle of their steps. Without any, nothing is under way: no container
    is hidden for not being ready, and forgotten addresses go back to the pool.
    """

    def __init__(
        self, fleet: FleetAddresses, project: str, scope: AddressScope, questions: Sequence[Question] = ()
    ) -> None:
        self.fleet, self.project = fleet, project
        placement, leaving = fleet.find_placement(project), [key for q in questions for key in q["leaving"]]
        placed = {host for hosts in placement["services"].values() for host in hosts}
        self.skips_hosts = not (scope.has_all_hosts and placed <= fleet.surveys.keys())
        self.leases = {
            name: Leases(
                fleet,
                project,
                placement,
                name,
                leaving=leaving,
                fixed=scope.fixed.get(name, ()),
                pinned=scope.pinned,
                skips_hosts=self.skips_hosts,
            )
            for name in fleet.networks
        }
        self.grants: Grants = {}
        claims = [claim for question in questions for claim in question["claims"]]
        for claim in sorted(claims, key=lambda claim: not claim["inherited"]):
            leases = self.leases.get(claim["network"])
            if leases and (pin := leases.grant_address(claim, scope.began)):
                self.grants.setdefault(claim["container"], {})[claim["network"]] = pin
        for leases in self.leases.values() if not (questions or self.skips_hosts) else ():
            leases.end_forgotten()
        self.book: Book = {name: leases.leases for name, leases in self.leases.items() if leases.leases}
        self.translations = {
            name: translate_addresses(leases, hides=bool(questions)) for name, leases in self.leases.items()
        }
        self.held: dict[str, dict[str, list[Pin]]] = {host: {} for host in fleet.surveys}
        """By host and network."""
        for name, leases in self.leases.items():
            for host, pin in choose_holders(leases):
                self.held[host].setdefault(name, []).append(pin)

    def list_outdated_hosts(self) -> list[str]:
        """Return the hosts whose book or translations differ from the decisions."""
        return [
            host
            for host in self.fleet.surveys
            if self._lacks_book(host)
            or any(present != wanted for _, present, wanted in self._iter_tables(host))
        ]

    def needs_writing(self) -> bool:
        """Return whether anything differs that matters. A client that has started lately needs no table."""
        has_other_files = any(
            self._lacks_book(h) or self.lacks_holders(h) or self.has_surplus_holders(h)
            for h in self.fleet.surveys
        )
        return has_other_files or any(self.iter_mistranslations(hidden=True))

    def _lacks_book(self, host: str) -> bool:
        survey = self.fleet.surveys[host]
        has_record = self.project in survey["records"] and survey["records"][self.project]["host"]
        return bool(has_record) and survey["books"].get(self.project, {}) != self.book

    def lacks_holders(self, host: str, *, retries: bool = True) -> bool:
        """Return whether a host is to get a holder. With ``retries``, a stopped one counts as none."""
        present = {key for key, state in self._map_holders(host).items() if state == "running" or not retries}
        return not self._list_held(host) <= present

    def has_surplus_holders(self, host: str) -> bool:
        return not self._map_holders(host).keys() <= self._list_held(host)

    def _list_held(self, host: str) -> set[tuple[str, str]]:
        return {(name, pin["address"]) for name, pins in self.held[host].items() for pin in pins}

    def _map_holders(self, host: str) -> dict[tuple[str, str], str]:
        """Return the state of each of the project's holders on a host, by network and address."""
        return {
            (name, endpoint["address"]): endpoint["state"]
            for name, network in self.fleet.surveys[host]["networks"].items()
            for endpoint in network["endpoints"]
            if endpoint["holds_for"] == self.project
        }

    def _iter_tables(self, host: str) -> Iterator[tuple[str, Mapping[str, Target], Mapping[str, Target]]]:
        """Yield each client on a host that can translate, with its present table and the wanted one."""
        survey = self.fleet.surveys[host]
        for client, wanted in compose_tables(self.project, self.translations, survey["networks"]).items():
            if client in survey["tables"]:
                yield client, survey["tables"][client].get(self.project, {}), wanted

    def iter_mistranslations(self, *, hidden: bool = False) -> Iterator[Mistranslation]:
        """Yield the rules that lead astray, and the missing ones for addresses that a client may remember.
        With ``hidden``, also the rules that keep a container hidden for no reason."""
        attached = {
            a.endpoint["container"]: a for name in self.leases for a in self.fleet.list_attached(name)
        }
        all_wanted = {key: found for table in self.translations.values() for key, found in table.items()}
        owners = self._map_owners()
        left = self._map_departures()
        for host in self.fleet.surveys:
            for key, present, wanted in self._iter_tables(host):
                client = attached[key]
                for address, target in present.items():
                    service = all_wanted[address]["service"] if address in all_wanted else None
                    if target["expires"] and not hidden:
                        service = service or owners.get(address)
                    if not service or owners.get(target["address"]) != service:
                        yield Mistranslation(client, address, target["address"], all_wanted.get(address))
                started = self.fleet.now - client.endpoint["age"]
                for address in (address for address, target in wanted.items() if not target["expires"]):
                    is_passing = hidden and address in present and present[address]["expires"]
                    if is_passing or (address not in present and started < left[address]):
                        yield Mistranslation(client, address, "", all_wanted[address])

    def _map_owners(self) -> dict[str, str]:
        """Return the service of each address that is in use."""
        owners: dict[str, str] = {}
        for leases in self.leases.values():
            for address, lease in leases.leases.items():
                if not lease["is_idle"]:
                    owners |= dict.fromkeys((address, lease["address6"]), lease["service"])
            for _, endpoint in leases.members:
                owners |= dict.fromkeys((endpoint["address"], endpoint["address6"]), endpoint["service"])
        return owners

    def _map_departures(self) -> dict[str, float]:
        """Return until when a name may have led to each idle address."""
        left: dict[str, float] = {}
        for name, leases in self.leases.items():
            recorded = self.fleet.books.get(self.project, {}).get(name, {})
            for address, lease in leases.leases.items():
                time = lease["changed"] - START_MARGIN_SECONDS
                own = (e for _, e in leases.members if e["service"] == lease["service"] and e["is_client"])
                if address in recorded and not recorded[address]["is_idle"]:
                    # Nobody has seen it go, as when its container was recreated by hand.
                    time = self.fleet.now - min((endpoint["age"] for endpoint in own), default=0)
                left |= dict.fromkeys((address, lease["address6"]), time)
        return left
