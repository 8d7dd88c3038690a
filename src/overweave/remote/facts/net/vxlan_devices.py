"""The VXLAN devices in a host's own namespace. Those of overlays are in namespaces of their own."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from overweave.agent.model.docker_insides import VXLAN_DEVICE_PATTERN
from overweave.core.command import CommandResult, query
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import PARSE_ERRORS, require_list, require_text, require_uint
from overweave.remote.facts.base.question import define_question

LIBNETWORK_DEVICE_NAME = re.compile(VXLAN_DEVICE_PATTERN)
"""libnetwork first creates a device in the host's own namespace, with a name made of VNI and network."""
MODES = {"external": "flow-based", "collect_metadata": "flow-based", "gbp": "group policy (GBP)"}
"""The special modes of VXLAN devices, by the key that iproute2 prints. The kernel shares a port only among
devices of one mode."""


@frozen
class VxlanDevice:
    """A VXLAN device in a host's own network namespace.

    - ``port``: its UDP port.
    - ``mode``: its special mode, such as flow-based, as a value of `MODES`; "" for a plain device as Docker
      engines create them.
    """

    name: str
    vni: int
    port: int
    up: bool = True
    mode: str = ""


@define_question(query("ip", "-json", "-details", "link", "show", "type", "vxlan"))
def question(result: CommandResult) -> tuple[VxlanDevice, ...]:
    """List a host's VXLAN devices that no engine has created. The result is empty if the output can't be
    read."""
    try:
        # iproute2 prints an empty object for each link that a filter leaves out.
        devices = [_parse_device(raw) for raw in require_list(json.loads(result.stdout)) if raw]
    except PARSE_ERRORS:
        return ()
    return tuple(device for device in devices if not LIBNETWORK_DEVICE_NAME.fullmatch(device.name))


def _parse_device(raw: Mapping[str, Any]) -> VxlanDevice:
    data = raw["linkinfo"]["info_data"]
    return VxlanDevice(
        require_text(raw["ifname"]),
        require_uint(data.get("id", 0)),
        require_uint(data.get("port", 0)),
        up="UP" in raw["flags"],
        mode=next((mode for key, mode in MODES.items() if data.get(key)), ""),
    )
