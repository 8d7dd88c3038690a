"""The systemd unit that lets the engine wait for the address that it advertises. Pure.

The interface of a VPN, VLAN or bond may come late at boot. An engine with a cluster store does not start
without the interface that it advertises, and systemd gives up after three tries.
"""

from __future__ import annotations

from overweave.core.ip import is_ipv6
from overweave.core.model import Host
from overweave.core.render import render, script
from overweave.remote.facts.address_unit import FOLDER, SCRIPT, UNIT, UNIT_FILE, AddressUnit
from overweave.remote.steps import Step

from . import systemd_unit

WHY = "the engine waits for {} at boot"
FOR_IPV6 = {
    "IPv4": "IPv6",
    "[0-9]*.*.*.*)": "*:*)",
    "ip -4": "ip -6",
    "show ": "show scope global -tentative ",
}
"""How the script differs for IPv6, where nothing can bind to an address until it has proved to be unique."""


def files(advertise: str, *, ipv6: bool = False) -> dict[str, str]:
    """The text of the files on a host, by path. ``advertise``: an interface or an address."""
    text = script("wait-for-address.sh")
    for old, new in FOR_IPV6.items() if ipv6 else ():
        text = text.replace(old, new)
    return {SCRIPT: text, UNIT_FILE: render("address.service.j2", script=SCRIPT, advertise=advertise)}


def update(host: Host, unit: AddressUnit, address: str = "") -> list[Step]:
    """The step that installs, updates or removes the unit; none if nothing differs.

    Only hosts with ``advertise`` in the inventory have it. It names what the inventory names, so it stays the
    same when a host moves to a swarm. ``address`` is the advertised one, which decides the family.
    """
    if host.advertise is None:
        return remove(host.name, unit, "the inventory names no address for the host")
    wanted = files(host.advertise, ipv6=is_ipv6(address))
    return systemd_unit.install(host.name, _installed(unit), wanted, WHY.format(host.advertise))


def remove(host: str, unit: AddressUnit, why: str = "the deployment created it") -> list[Step]:
    return systemd_unit.remove(host, _installed(unit), why)


def _installed(unit: AddressUnit) -> systemd_unit.Installed:
    return systemd_unit.Installed(UNIT, FOLDER, unit.files, unit.enabled)
