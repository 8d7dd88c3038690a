"""The inventory's section ``store``."""

from __future__ import annotations

import re
from ipaddress import AddressValueError, IPv4Address
from typing import Annotated, Literal

from pydantic import BeforeValidator, Field

from overweave.core.model import FOLDER_PATTERN, BackupSchedule, Store
from overweave.core.printable import to_safe_line

from .fields import (
    Choice,
    Flag,
    Image,
    Model,
    Number,
    Port,
    Value,
)
from .values import is_port, read_choice, read_number

CALENDAR_PATTERN = r"[A-Za-z0-9*][A-Za-z0-9*.,:/~_ +-]{1,79}"
ALLOWED_MINUTES, ALLOWED_HOURS = (5, 6, 10, 12, 15, 20, 30), (1, 2, 3, 4, 6, 8, 12)


def parse_store_kind(value: object) -> object:
    """Return the inventory's ``store.kind`` in lower case, and raise `ValueError` for ZooKeeper.

    Docker offers ZooKeeper as a cluster store, but no overlay works with it: dockerd mistakes the names
    that ZooKeeper lists for keys. This was seen with Debian's 20.10.5 and 20.10.24; Docker's own packages
    are built from the same code.
    """
    word = read_choice(value)
    if word == "zookeeper":
        raise ValueError(
            "carries no overlay: Docker 20.10 panics in it (libnetwork.(*endpointCnt).Key); take consul or "
            "etcd, or leave `store` out for a swarm"
        )
    return word


def parse_backup_interval(value: object) -> str:
    """Validate how often a backup is made. Raises `ValueError`.

    Allowed are minutes that divide an hour, hours that divide a day, a word such as ``daily``, or a calendar
    expression, which only systemd on the hosts can check.
    """
    text = str(value)
    number, unit = (int(text[:-1]), text[-1]) if re.fullmatch(r"\d{1,6}[a-zA-Z]", text) else (0, "")
    if (
        unit
        and not (unit == "m" and number in ALLOWED_MINUTES)
        and not (unit == "h" and number in ALLOWED_HOURS)
    ):
        raise ValueError(f"'{text}' divides no day: take 5m, 15m, 30m, 1h, 6h, 12h, daily or weekly")
    if not re.fullmatch(CALENDAR_PATTERN, text):
        raise ValueError(f"'{to_safe_line(text, 100)}' is no calendar expression such as Mon..Fri 03:00")
    return text


def parse_external_store(value: object) -> str:
    """Validate the ``ADDRESS`` or ``ADDRESS:PORT`` at which every host reaches the same Consul.

    That is Consul's own address, or loopback if each host runs an agent. Raises `ValueError`.
    """
    text = str(value)
    address, colon, port = text.partition(":")
    try:
        ip = IPv4Address(address)
    except AddressValueError:
        raise ValueError(f"'{to_safe_line(text, 100)}' is no IPv4 address, with or without a port") from None
    if ip.is_unspecified:
        raise ValueError(f"'{text}' is no address to connect to: give the Consul's own, or 127.0.0.1")
    if colon and not is_port(port):
        raise ValueError(f"'{to_safe_line(text, 100)}' has no port from 1 to 65535")
    return text


class GivenSchedule(Model):
    """The inventory's ``store.backup`` section: how often each Consul server makes a backup, how many it
    keeps, and where."""

    every: Annotated[str, BeforeValidator(parse_backup_interval)] = BackupSchedule.every
    keep: Annotated[Number, Field(ge=1, le=1000)] = BackupSchedule.keep
    folder: Annotated[str, Field(pattern=FOLDER_PATTERN, max_length=200)] = BackupSchedule.folder


class GivenStore(Model):
    """The inventory's ``store`` section: the Consul or etcd cluster in which Docker up to 20.10 keeps its
    networks.

    ``external`` is the address of an existing Consul to use instead of deploying one.
    """

    kind: Annotated[Literal["consul", "etcd"], BeforeValidator(parse_store_kind)] | None = None
    image: Image | None = None
    port: Port | None = None
    servers: Annotated[Literal[1, 3, 5], BeforeValidator(read_number)] | None = None
    options: dict[str, Value] = {}
    backup: GivenSchedule = GivenSchedule()
    external: Annotated[str, BeforeValidator(parse_external_store)] | None = None
    tls: Flag = Store.tls
    run_as: Annotated[Literal["container", "service"], Choice] = "container"
