"""Judges a client's table by the promise that each address which it may remember leads to its service. Pure.

A table may differ from the wanted one without breaking that promise: any replica is a good target, and a
client needs no rule for an address that was left before it started. For a member's address, only the wanted
rule is right.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from overweave.agent.model.addresses import Target, Translation, list_member_addresses

from .fleet import Attached, FleetAddresses
from .leases import Leases

START_MARGIN_SECONDS = 5
"""A client that started so shortly before an address was left may have missed the last translations."""


class Mistranslation(NamedTuple):
    """A client sends an ``address`` to the wrong place, or lacks its translation."""

    client: Attached
    address: str
    present: str
    wanted: Translation | None
    is_of_member: bool = False


class TableJudge:
    """Judges tables by a project's leases and translations, both by network.

    An update hides a container with a rule that expires. `check` accepts those, since an update may be under
    way. A run that writes the tables ``judges_expiry``: such a rule is also wrong if it hides a container for
    no reason, or stands in for one that has to last. So is a lasting one that this client is not to have.
    """

    def __init__(
        self,
        fleet: FleetAddresses,
        leases: Mapping[str, Leases],
        translations: Mapping[str, Mapping[str, Translation]],
        *,
        judges_expiry: bool,
    ) -> None:
        self._now = fleet.now
        self._judges_expiry = judges_expiry
        self._translations = {old: new for table in translations.values() for old, new in table.items()}
        self._services = _map_services(leases.values())
        self._of_members = list_member_addresses({name: own.leases for name, own in leases.items()})
        self._left_at = _map_departures(leases.values())

    def iter_mistranslations(
        self, client: Attached, present: Mapping[str, Target], wanted: Mapping[str, Target]
    ) -> Iterator[Mistranslation]:
        """Yield a client's rules that lead astray, and then the lasting ones that it lacks."""
        for address, rule in present.items():
            if address in self._of_members and (self._judges_expiry or not rule["expires"]):
                if rule != wanted.get(address):
                    yield Mistranslation(client, address, rule["address"], None, is_of_member=True)
            elif not self._leads_to_service(address, rule) or self._is_surplus(rule, wanted.get(address)):
                yield Mistranslation(client, address, rule["address"], self._translations.get(address))
        for address, rule in wanted.items():
            if not rule["expires"] and self._lacks_lasting_rule(client, address, present.get(address)):
                yield Mistranslation(client, address, "", self._translations[address])

    def _leads_to_service(self, address: str, rule: Target) -> bool:
        """Return whether an address may have a rule, and this one ends at a container of its service."""
        if address in self._translations:
            service = self._translations[address]["service"]
        elif rule["expires"] and not self._judges_expiry:
            service = self._services.get(address, "")
        else:
            return False
        return bool(service) and self._services.get(rule["address"]) == service

    def _is_surplus(self, rule: Target, wanted: Target | None) -> bool:
        return self._judges_expiry and not (rule["expires"] or wanted)

    def _lacks_lasting_rule(self, client: Attached, address: str, rule: Target | None) -> bool:
        if rule:
            return self._judges_expiry and rule["expires"]
        started = self._now - client.endpoint["age"]
        return started < self._left_at[address]


def _map_services(networks: Iterable[Leases]) -> dict[str, str]:
    """Return the service of each address that is in use."""
    services: dict[str, str] = {}
    for leases in networks:
        for address, lease in leases.leases.items():
            if not lease["is_idle"]:
                services |= dict.fromkeys((address, lease["address6"]), lease["service"])
        for _, endpoint in leases.members:
            services |= dict.fromkeys((endpoint["address"], endpoint["address6"]), endpoint["service"])
    return services


def _map_departures(networks: Iterable[Leases]) -> dict[str, float]:
    """Return until when a name may have led to each idle address."""
    left_at: dict[str, float] = {}
    for leases in networks:
        for address, lease in leases.leases.items():
            left_at |= dict.fromkeys((address, lease["address6"]), _estimate_departure(leases, address))
    return left_at


def _estimate_departure(leases: Leases, address: str) -> float:
    lease = leases.leases[address]
    recorded = leases.fleet.books.get(leases.project, {}).get(leases.network, {}).get(address)
    if not recorded or recorded["is_idle"]:
        return lease["changed"] - START_MARGIN_SECONDS
    # Nobody has seen it go, as when its container was recreated by hand. The service's last start tells.
    ages = (e["age"] for _, e in leases.members if e["service"] == lease["service"] and e["is_client"])
    return leases.fleet.now - min(ages, default=0)
