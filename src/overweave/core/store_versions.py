"""Which versions of Consul and etcd can be a cluster store. Pure."""

from __future__ import annotations

import re

from .errors import Refused
from .image_names import parse_image_name
from .model import CONSUL, ETCD

VERSION_PATTERN = re.compile(r"v?(\d{1,6})\.(\d{1,6})(?:\.(\d{1,6}))?(?![\d.])")
Version = tuple[int, int, int]
MIN_CONSUL_VERSION: Version = (1, 5, 0)
FIRST_ETCD_WITHOUT_V2: Version = (3, 6, 0)


def parse_store_version(version: str) -> Version | None:
    match = VERSION_PATTERN.match(version[:100])
    return (int(match[1]), int(match[2]), int(match[3] or 0)) if match else None


def get_version_from_tag(image: str) -> str:
    """Return the version in an image's tag, or "" if there is none."""
    tag = parse_image_name(image).tag
    return tag.removeprefix("v") if parse_store_version(tag) else ""


def check_store_version(kind: str, version: str) -> Refused | None:
    """Return an error if this version of Consul or etcd (``kind``) can't be Docker's cluster store. None if
    it can, or if ``version`` can't be parsed."""
    parsed = parse_store_version(version)
    if parsed is None:
        return None
    if kind == ETCD and parsed >= FIRST_ETCD_WITHOUT_V2:
        return Refused(
            f"etcd {version} lacks version 2 of its API, and engines speak no other",
            hint="use etcd 3.4 or 3.5",
        )
    if kind == CONSUL and parsed < MIN_CONSUL_VERSION:
        return Refused(
            f"Consul {version} can't create tokens with a given secret, which engines need",
            hint="use Consul 1.5 or later",
        )
    return None
