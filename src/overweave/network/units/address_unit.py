"""The systemd unit that lets the engine wait for the address that it advertises. Pure.

The interface of a VPN, VLAN or bond may come late at boot. An engine with a cluster store does not start
without the interface that it advertises, and systemd gives up after three tries.
"""

from __future__ import annotations

from overweave.core.ip import is_ipv6
from overweave.core.model import Host
from overweave.core.render import read_bundled_script, render_template
from overweave.remote.facts.installed.address_unit import FOLDER, SCRIPT, UNIT, UNIT_FILE, AddressUnit
from overweave.remote.steps import Step

from . import systemd_unit

INSTALL_REASON = "the engine waits for {} at boot"
IPV6_REPLACEMENTS = {
    "IPv4": "IPv6",
    "[0-9]*.*.*.*)": "*:*)",
    "ip -4": "ip -6",
    "show ": "show scope global -tentative ",
}
"""How the script differs for IPv6, where nothing can bind to an address until it has proved to be unique."""


def render_unit_files(advertise: str, *, ipv6: bool = False) -> dict[str, str]:
    """Return the files, by path, of the systemd unit that makes Docker wait at boot for ``advertise``, an
    interface or an address."""
    text = read_bundled_script("network/units/wait-for-address.sh")
    for old, new in IPV6_REPLACEMENTS.items() if ipv6 else ():
        text = text.replace(old, new)
    return {
        SCRIPT: text,
        UNIT_FILE: render_template("network/units/address.service.j2", script=SCRIPT, advertise=advertise),
    }


def plan_unit_update(host: Host, unit: AddressUnit, address: str = "") -> list[Step]:
    """Plan to install, update or remove the systemd unit that makes Docker wait for its advertised address at
    boot.

    Only hosts with ``advertise`` in the inventory have the unit. It waits for the interface or address that
    the inventory names, so it stays the same when a host moves to a swarm. ``address`` is the advertised
    address, which decides the IP family.
    """
    if host.advertise is None:
        return plan_unit_removal(host.name, unit, "the inventory names no address for the host")
    wanted = render_unit_files(host.advertise, ipv6=is_ipv6(address))
    return systemd_unit.plan_unit_install(
        host.name, _to_installed_unit(unit), wanted, INSTALL_REASON.format(host.advertise)
    )


def plan_unit_removal(host: str, unit: AddressUnit, why: str = "the deployment created it") -> list[Step]:
    """Plan to remove the systemd unit that makes Docker wait for its advertised address, if it is
    installed."""
    return systemd_unit.plan_unit_removal(host, _to_installed_unit(unit), why)


def _to_installed_unit(unit: AddressUnit) -> systemd_unit.InstalledUnit:
    """Convert the facts of the wait-for-address unit to the generic form that the systemd unit planner
    takes."""
    return systemd_unit.InstalledUnit(UNIT, FOLDER, unit.files, unit.enabled)
