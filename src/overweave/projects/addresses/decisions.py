"""Decides what all hosts are to have of a project's addresses, and finds those that lack it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field
from itertools import product

from overweave.agent.model.addresses import Book, Grants, Pin, Question, Target, compose_tables
from overweave.agent.model.placement import Placement
from overweave.core.frozen import frozen

from .fleet import FleetAddresses
from .holds import Hold, choose_keeper_address, compose_holds
from .leases import Leases
from .mistranslations import Mistranslation, TableJudge
from .translations import choose_holders, translate_addresses


@frozen
class AddressScope:
    """What a run knows beyond the hosts' surveys.

    - ``fixed``: the project's networks, each with the addresses that the user has given to services.
    - ``pinned``: the services that have no such address.
    - ``has_all_hosts``: it is known to skip none.
    - ``has_all_members``: no other host is in the network, although services may be placed on one.
    - ``seconds``: for how long it may hide a container.
    - ``began``: its start, in seconds since the epoch.
    """

    fixed: Mapping[str, Collection[str]] = field(default_factory=dict)
    has_all_hosts: bool = False
    seconds: float = 0
    began: float = 0
    pinned: Collection[str] = ()
    has_all_members: bool = False


class AddressDecisions:
    """The leases, translations and holders of a project, by network.

    The hosts ask ``questions`` in the middle of their steps. Without any, nothing is under way: no container
    is hidden for not being ready, and forgotten addresses go back to the pool. A plan gives the
    ``placement`` that the hosts are yet to record. Only the run that has them knows the standing ``holds``.
    """

    def __init__(
        self,
        fleet: FleetAddresses,
        project: str,
        scope: AddressScope,
        questions: Sequence[Question] = (),
        placement: Placement | None = None,
        holds: Sequence[Hold] = (),
    ) -> None:
        self.fleet, self.project = fleet, project
        placement = placement or fleet.find_placement(project)
        leaving = [key for question in questions for key in question["leaving"]]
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
                has_all_members=scope.has_all_members,
            )
            for name in fleet.networks
        }
        self.grants: Grants = {}
        self.kept: dict[str, dict[str, list[Pin]]] = {host: {} for host in fleet.surveys}
        """The addresses of the keepers of names, by host and network."""
        for hold, (name, own) in product(holds, self.leases.items()):
            if pin := choose_keeper_address(own, hold):
                self.grants.setdefault(hold.keeper, {})[name] = pin
                self.kept[hold.host].setdefault(name, []).append(pin)
        claims = [claim for question in questions for claim in question["claims"]]
        for claim in sorted(claims, key=lambda claim: not claim["inherited"]):
            leases = self.leases.get(claim["network"])
            if leases and (pin := leases.grant_address(claim, scope.began)):
                self.grants.setdefault(claim["container"], {})[claim["network"]] = pin
        if not (questions or self.skips_hosts):
            for leases in self.leases.values():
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
        self.holds = compose_holds(fleet, self.leases, holds)

    def list_outdated_hosts(self) -> list[str]:
        """Return the hosts whose book, translations or holds differ from the decisions."""
        return [
            host
            for host in self.fleet.surveys
            if self._lacks_book(host)
            or self._needs_holds_written(host)
            or any(present != wanted for _, present, wanted in self._iter_tables(host))
        ]

    def needs_writing(self) -> bool:
        """Return whether anything differs that matters. A client that has started lately needs no table."""
        has_other_files = any(
            self._lacks_book(h)
            or self.lacks_holders(h)
            or self.has_surplus_holders(h)
            or self._needs_holds_written(h)
            for h in self.fleet.surveys
        )
        return has_other_files or any(self.iter_mistranslations(judges_expiry=True))

    def _lacks_book(self, host: str) -> bool:
        survey = self.fleet.surveys[host]
        has_record = self.project in survey["records"] and survey["records"][self.project]["host"]
        return bool(has_record) and survey["books"].get(self.project, {}) != self.book

    def _needs_holds_written(self, host: str) -> bool:
        """Return whether a host is to hold anything, or still has a table for that. Each writing renews."""
        wanted, present = self.holds[host], self.fleet.surveys[host]["holds"].values()
        return bool(wanted["clients"] or wanted["published"]) or any(self.project in own for own in present)

    def lacks_holders(self, host: str, *, retries: bool = True) -> bool:
        """Return whether a host is to get a holder. With ``retries``, a stopped one counts as none."""
        present = {key for key, state in self._map_holders(host).items() if state == "running" or not retries}
        return not self._list_held(host) <= present

    def has_surplus_holders(self, host: str) -> bool:
        staying = self.list_staying_holders(host)
        return not self._map_holders(host).keys() <= {
            (n, pin["address"]) for n in staying for pin in staying[n]
        }

    def list_staying_holders(self, host: str) -> dict[str, list[Pin]]:
        """Return the addresses of a host's holders and keepers, by network."""
        held, kept = self.held[host], self.kept[host]
        return {name: [*held.get(name, ()), *kept.get(name, ())] for name in {*held, *kept}}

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

    def iter_mistranslations(self, *, judges_expiry: bool = False) -> Iterator[Mistranslation]:
        """Yield what is wrong in the tables of all clients, as `TableJudge` sees it."""
        judge = TableJudge(self.fleet, self.leases, self.translations, judges_expiry=judges_expiry)
        clients = {a.endpoint["container"]: a for name in self.leases for a in self.fleet.list_attached(name)}
        for host in self.fleet.surveys:
            for key, present, wanted in self._iter_tables(host):
                yield from judge.iter_mistranslations(clients[key], present, wanted)
