"""The section ``monitor`` of an inventory."""

from __future__ import annotations

import re
from ipaddress import ip_address
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator, Field

from overweave.core.errors import InventoryError
from overweave.core.model import FOLDER_PATTERN, OWN_ADDRESS, Monitor
from overweave.core.printable import one_line

from .fields import Model, Number, Word, read_flag

LOWEST_PORT = 1024
"""The monitor lacks the capability for lower ones."""


def parse_listen(text: str) -> tuple[str, int]:
    """An address, a port, or both. Raises `ValueError`."""
    parts = re.fullmatch(r"()([0-9]+)|\[(.+)\](?::([0-9]+))?|([^:]*):([0-9]+)|(.+)()", text.lower())
    address, port = [*(part for part in (parts.groups() if parts else ()) if part is not None), "", ""][:2]
    shown = one_line(text, 100)
    if text.startswith(":") and not address:
        # To Prometheus and its exporters it means all addresses, and a port alone must not open them.
        raise ValueError(f"'{shown}' has no address; write 0.0.0.0{shown} for all, or the port alone")
    if port and not (len(port) < 6 and LOWEST_PORT <= int(port) < 65536):
        raise ValueError(f"'{shown}' has no port from {LOWEST_PORT} to 65535")
    try:
        if not parts or "%" in address:
            raise ValueError
        if address != OWN_ADDRESS:
            address = str(ip_address(address or Monitor.address))
    except ValueError:
        raise ValueError(
            f"'{shown}' is neither an IP address nor a port; write 0.0.0.0:{Monitor.port}, for example, or "
            f"{OWN_ADDRESS} for each host's own address"
        ) from None
    return address, int(port or Monitor.port)


def _valid_listen(text: str) -> str:
    parse_listen(text)
    return text


class GivenMonitor(Model):
    listen: Annotated[Word, AfterValidator(_valid_listen)] = Monitor.address
    textfile: Annotated[str, Field(pattern=FOLDER_PATTERN, max_length=200)] | None = None
    peer_port: Annotated[Number, Field(ge=LOWEST_PORT, le=65535)] = Monitor.peer_port


class NoMonitor(GivenMonitor):
    """What ``monitor: false`` is read as."""


def _read_monitor(value: object) -> object:
    flag = value if isinstance(value, dict | list) else read_flag(value)
    if isinstance(flag, bool):
        return GivenMonitor() if flag else NoMonitor()
    if not isinstance(value, dict):
        raise ValueError(f"must be true, false or a mapping, not {one_line(repr(value), 100)}")
    return value


FlagOrMonitor = Annotated[
    GivenMonitor, BeforeValidator(_read_monitor, json_schema_input_type=bool | GivenMonitor)
]


def build_monitor(given: GivenMonitor) -> Monitor:
    address, port = parse_listen(given.listen)
    if port == given.peer_port:
        where = "monitor.peer_port" if "peer_port" in given.model_fields_set else "monitor.listen"
        what = f"port {port} can't serve both the metrics and the other monitors"
        raise InventoryError(where, what, hint="give `listen` and `peer_port` different ports")
    on = not isinstance(given, NoMonitor)
    return Monitor(address, port, given.textfile or "", given.peer_port, on=on, decided=True)
