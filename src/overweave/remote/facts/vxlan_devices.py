"""The VXLAN devices in a host's own namespace. Those of overlays are in namespaces of their own."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from overweave.core.command import Result, query
from overweave.core.frozen import frozen

from .parsing import NONSENSE, objects, text, whole
from .question import asks

LIBNETWORKS = re.compile(r"vx-[0-9a-f]{6}-.+")
"""libnetwork first creates a device in the host's own namespace, with a name made of VNI and network."""
MODES = {"external": "flow-based", "collect_metadata": "flow-based", "gbp": "group policy (GBP)"}
"""By the key that iproute2 prints. The kernel shares a port only among devices of one mode."""


@frozen
class VxlanDevice:
    """``port`` is of UDP. ``mode`` is a value of `MODES`, "" for a plain device as engines create them."""

    name: str
    vni: int
    port: int
    up: bool = True
    mode: str = ""


@asks(query("ip", "-json", "-details", "link", "show", "type", "vxlan"))
def question(result: Result) -> tuple[VxlanDevice, ...]:
    """Those that no engine has made. Empty if the answer can't be read."""
    try:
        # iproute2 prints an empty object for each link that a filter leaves out.
        devices = [_device(raw) for raw in objects(json.loads(result.stdout)) if raw]
    except NONSENSE:
        return ()
    return tuple(device for device in devices if not LIBNETWORKS.fullmatch(device.name))


def _device(raw: Mapping[str, Any]) -> VxlanDevice:
    data = raw["linkinfo"]["info_data"]
    return VxlanDevice(
        text(raw["ifname"]),
        whole(data.get("id", 0)),
        whole(data.get("port", 0)),
        up="UP" in raw["flags"],
        mode=next((mode for key, mode in MODES.items() if data.get(key)), ""),
    )
