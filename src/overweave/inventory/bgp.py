"""The section ``bgp`` of an inventory."""

from __future__ import annotations

import re
from ipaddress import collapse_addresses, ip_address, ip_network
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BeforeValidator, Field

from overweave.agent.routed_bgp import Bgp, Router, of_family
from overweave.core.command import Secret
from overweave.core.errors import InventoryError
from overweave.core.printable import one_line

from .fields import CautiousModel, Model, Number, Text, Word, read_flag, read_listed
from .policy import valid_range

MOST_ITEMS, LONGEST_PASSWORD = 100, 80
"""The latter is the kernel's limit for TCP MD5."""


def _valid_address(text: str) -> str:
    try:
        address = ip_address(text.replace("%", "?"))
    except ValueError:
        raise ValueError(f"'{one_line(text, 60)}' is no IP address such as 10.0.0.1") from None
    if address.is_link_local or address.is_loopback or address.is_multicast or address.is_unspecified:
        raise ValueError(f"'{text}' can't be a peer of all hosts; give a routable address of the router")
    return str(address)


_Asn = Annotated[Number, Field(ge=1, le=(1 << 32) - 2)]
_Some = Field(min_length=1, max_length=MOST_ITEMS)


class GivenRouter(Model):
    address: Annotated[Word, AfterValidator(_valid_address)]
    as_: _Asn = Field(alias="as")


class GivenBgp(CautiousModel):
    if_omitted = {"password_file": "sessions without a password"}

    as_: _Asn = Field(alias="as")
    routers: Annotated[list[GivenRouter], _Some]
    admit: Annotated[list[Annotated[Word, AfterValidator(valid_range)]], _Some, BeforeValidator(read_listed)]
    password_file: Text | None = None


def _read_bgp(value: object) -> object:
    if isinstance(value, dict):
        return value
    if not isinstance(value, list) and read_flag(value) is False:
        return GivenBgp.model_construct(as_=0, routers=[], admit=[])
    raise ValueError(f"must be false, or have `as`, `routers` and `admit`, not {one_line(repr(value), 100)}")


NoOrBgp = Annotated[GivenBgp, BeforeValidator(_read_bgp, json_schema_input_type=Literal[False] | GivenBgp)]


def build_bgp(given: GivenBgp) -> Bgp:
    """Raises `InventoryError`."""
    addresses = [router.address for router in given.routers]
    for at, address in enumerate(addresses):
        if address in addresses[:at]:
            raise InventoryError(f"bgp.routers.{at}.address", f"{address} is given twice", hint="remove one")
    for at, network in enumerate(given.admit):
        if not of_family(addresses, network):
            version = ip_network(network).version
            hint = f"add a router's IPv{version} address: a session carries only the routes of its own family"
            raise InventoryError(
                f"bgp.admit.{at}", f"no router would learn the IPv{version} slices", hint=hint
            )
    families: list[list[Any]] = [list(map(ip_network, of_family(given.admit, like))) for like in ".:"]
    admitted = (str(one) for family in families for one in collapse_addresses(family))
    routers = sorted(Router(router.address, router.as_) for router in given.routers)
    return Bgp(given.as_, tuple(routers), tuple(admitted))


def read_password(path: Path) -> Secret:
    """Raises `InventoryError`, which never shows the content."""
    where = "bgp.password_file"
    try:
        with path.open("rb") as file:
            text = file.read(4 * LONGEST_PASSWORD).rstrip(b"\r\n")
    except OSError as e:
        hint = "write the sessions' password into it, or remove the key"
        raise InventoryError(where, f"{path}: {e.strerror}", hint=hint) from e
    # BIRD has no way to escape a quote.
    if not re.fullmatch(rb'[^"\\\x00-\x1f\x7f-\xff]+', text) or len(text) > LONGEST_PASSWORD:
        hint = f'it needs one line of 1 to {LONGEST_PASSWORD} ASCII characters, without " and \\'
        raise InventoryError(where, f"{path} has no usable password", hint=hint)
    return Secret(text.decode())
