"""Rewords pydantic's errors for the author of an inventory."""

from __future__ import annotations

import difflib
import re
from typing import Any

from pydantic import BaseModel, ValidationError

from overweave.core.errors import InventoryError
from overweave.core.model import FOLDER_PATTERN
from overweave.core.printable import to_safe_line

from .bgp import GivenBgp, GivenRouter
from .check import GivenAccept, GivenCheck, GivenVisit
from .fields import (
    IMAGE_PATTERN,
)
from .hosts import ADVERTISE_PATTERN, GivenHost, GivenSsh
from .monitor import GivenMonitor
from .networks import INTERFACE_PATTERN, GivenContainer, GivenNetwork, GivenSubnet
from .policy import GivenAllow, GivenPeer, GivenRule, GivenSelector
from .schema import (
    GivenArchive,
    GivenImages,
    GivenInventory,
    GivenOverlay,
    GivenProject,
    GivenRouted,
    GivenSwarm,
    GivenTunnel,
)
from .store import GivenSchedule, GivenStore
from .values import NAME_PATTERN

PATTERN_DESCRIPTIONS = {
    NAME_PATTERN: "a name of up to 63 letters, digits, '.', '_' and '-' that begins with a letter or a digit",
    IMAGE_PATTERN: "an image's name and tag, as in busybox:1.36",
    FOLDER_PATTERN: "a path such as /var/backups/overweave, without a / at its end",
    ADVERTISE_PATTERN: "an interface such as eth1, or an IP address",
    INTERFACE_PATTERN: "an interface such as eth1",
}
"""What the patterns accept, in words."""
MODEL_BY_SECTION: dict[str, type[BaseModel]] = {
    "hosts": GivenHost,
    "ssh": GivenSsh,
    "network": GivenOverlay,
    "store": GivenStore,
    "store.backup": GivenSchedule,
    "swarm": GivenSwarm,
    "routed": GivenRouted,
    "policy": GivenRule,
    "policy.allow": GivenAllow,
    **dict.fromkeys(("policy.to", "policy.from"), GivenSelector),
    **dict.fromkeys(("policy.allow.to", "policy.allow.from"), GivenPeer),
    "bgp": GivenBgp,
    "bgp.routers": GivenRouter,
    "underlay": GivenTunnel,
    "check": GivenCheck,
    "check.accept": GivenAccept,
    "monitor": GivenMonitor,
    "images": GivenImages,
    "images.archives": GivenArchive,
    "compose": GivenProject,
    "compose.visits": GivenVisit,
    "networks": GivenNetwork,
    "networks.subnets": GivenSubnet,
    "networks.containers": GivenContainer,
}


def explain_validation_error(error: ValidationError, *parent_path: str) -> InventoryError:
    """Reword pydantic's first relevant error for the inventory's author. ``parent_path`` is the path of the
    validated part."""
    errors: list[dict[str, Any]] = [{**e, "loc": (*parent_path, *e["loc"])} for e in error.errors()]
    # For a union, the library reports every branch. Somebody who gave a mapping did not mean a plain path.
    relevant = [e for e in errors if not ("str" in e["loc"] and isinstance(e["input"], dict))]
    first = next((e for e in relevant if e["type"] == "extra_forbidden"), (relevant or errors)[0])
    # For a union, the library adds the branch to the path, as in archives.x.str. Only real keys belong there.
    key_path = ".".join(
        str(part) for part in first["loc"] if str(part) not in {"str", "GivenArchive", "[key]"}
    )
    kind, value = first["type"], first["input"]
    shown = to_safe_line(repr(value), 100)
    key = str(first["loc"][-1]) if first["loc"] else ""
    if kind == "extra_forbidden":
        return InventoryError(key_path, "unknown key", hint=_suggest_known_key(key, first["loc"]))
    if kind in ("model_type", "dict_type"):
        hint = ""
        if key_path.startswith("hosts.") and isinstance(value, str):
            hint = (
                _format_missing_space_hint(value, GivenHost)
                or f"write it as {{address: {to_safe_line(value, 60)}}}"
            )
        return InventoryError(key_path, f"must be a mapping, not {shown}", hint=hint)
    if message := {"too_short": "is empty", "missing": "is missing"}.get(kind):
        return InventoryError(key_path, message)
    if kind == "value_error":
        return InventoryError(key_path, str(first["ctx"]["error"]))
    if kind == "string_pattern_mismatch":
        allowed = PATTERN_DESCRIPTIONS[first["ctx"]["pattern"]]
        return InventoryError(key_path, f"'{to_safe_line(value, 100)}' is not {allowed}")
    return InventoryError(key_path, f"{first['msg'][0].lower()}{first['msg'][1:]}, not {shown}")


def _format_missing_space_hint(text: str, model: type[BaseModel]) -> str:
    """Return a hint for text such as ``port:22``, in which YAML sees no key, or else ""."""
    match = re.match(r"(\w+)[:=](.+)", text)
    if match is None or match[1] not in model.model_fields:
        return ""
    return f"put a colon and a space after the key: `{match[1]}: {to_safe_line(match[2], 60)}`"


def _suggest_known_key(key: str, location: tuple[int | str, ...]) -> str:
    """Return a hint for an unknown inventory key at pydantic's error ``location``: a missing space, the most
    similar key, or all keys of that section."""
    parents = [part for part in location[:-1] if isinstance(part, str)]
    if parents[:1] == ["networks"]:
        del parents[1:2]  # the network's name
    paths = (".".join(parents[:depth]) for depth in (3, 2, 1))
    model = next((MODEL_BY_SECTION[path] for path in paths if path in MODEL_BY_SECTION), GivenInventory)
    if hint := _format_missing_space_hint(key, model):
        return hint
    known = [field.alias or name for name, field in model.model_fields.items()]
    close = difflib.get_close_matches(key, known, n=1)
    return f"did you mean '{close[0]}'?" if close else f"known keys: {', '.join(known)}"
