"""The inventory's sections ``hosts`` and ``ssh``."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BeforeValidator, Field

from overweave.core.model import NO_JUMP
from overweave.core.printable import to_safe_line

from .fields import (
    Flag,
    Model,
    Name,
    Paths,
    Port,
    Text,
    Word,
)
from .hosts_option import split_ssh_target
from .plain import PLAIN_HOST
from .values import is_null, is_port, read_word

ADVERTISE_PATTERN = (
    r"^[A-Za-z0-9][A-Za-z0-9_.-]{0,14}$|^\d{1,3}(\.\d{1,3}){3}$|^[0-9A-Fa-f]{0,4}(:[0-9A-Fa-f]{0,4}){2,7}$"
)


def parse_endpoint(value: object) -> object:
    """Validate a tunnel's ``HOST:PORT``, with a name or an IPv4 address. Raises `ValueError`."""
    word = read_word(value)
    if isinstance(word, str):
        host, _, port = word.rpartition(":")
        if not PLAIN_HOST.fullmatch(host) or not is_port(port):
            raise ValueError(
                f"'{to_safe_line(word, 100)}' is no host and port such as office.example.org:51820"
            )
    return word


def parse_ssh_address(value: Any) -> Any:
    """Validate an address as typed after ``-H``, with or without a user and a port. Raises `ValueError`."""
    word = read_word(value)
    if isinstance(word, str):
        try:
            split_ssh_target(word)
        except ValueError as e:
            default_message = (
                f"'{to_safe_line(value, 100)}' is no address such as 10.0.0.11 or web1.example.org:2222"
            )
            raise ValueError(str(e) or default_message) from None
    return word


def parse_jump(value: object) -> object:
    """Validate jump hosts as ``ssh -J`` takes them, or ``none``. Raises `ValueError`."""
    word = read_word(value)
    if isinstance(word, str) and word != NO_JUMP:
        for hop in word.split(","):
            parse_ssh_address(hop)
    return word


def parse_hosts(value: object) -> object:
    """Return the inventory's ``hosts`` as a mapping from name to settings. A list of
    ``[user@]address[:port]`` is converted.

    Raises `ValueError` for an invalid or repeated list entry.
    """
    if isinstance(value, dict):
        return {name: None if is_null(host) else host for name, host in value.items()}
    if not isinstance(value, list) or not all(isinstance(word, str) for word in value):
        return value
    hosts = {}
    for word in value:
        name = split_ssh_target(parse_ssh_address(word))[1]
        if name in hosts:
            raise ValueError(f"'{name}' is given twice")
        hosts[name] = {"address": word}
    return hosts


class GivenSsh(Model):
    """The inventory's ``ssh`` section: the default login settings for all hosts."""

    user: Word | None = None
    port: Port | None = None
    key: Paths | None = None
    known_hosts: Paths | None = None
    jump: Annotated[str, BeforeValidator(parse_jump)] | None = None
    proxy_command: Text | None = None


class GivenHost(GivenSsh):
    """An entry of the inventory's ``hosts``: one host's ssh settings and roles.

    - ``advertise``: the interface or address at which the other hosts reach it.
    - ``store``, ``manager``: whether to make it a Consul or etcd server, or a swarm manager.
    - ``zone``: its failure domain, such as a rack.
    - ``endpoint``: its public ``HOST:PORT`` for WireGuard.
    """

    address: Annotated[str, BeforeValidator(parse_ssh_address)] | None = None
    advertise: Annotated[str, Field(pattern=ADVERTISE_PATTERN), BeforeValidator(read_word)] | None = None
    store: Flag = False
    manager: Flag = False
    zone: Name | None = None
    endpoint: Annotated[str, BeforeValidator(parse_endpoint)] | None = None
