"""The parts of a lab. Every name that it uses on the machine is derived here, so it can always be removed."""

from __future__ import annotations

import json
import os
import re
from dataclasses import asdict
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from overweave.core.errors import LabUnavailable, UsageError
from overweave.core.files import write_atomically
from overweave.core.frozen import frozen

from . import profiles
from .recipe import DEFAULT

SPEC = "lab.json"
"""The file that makes a folder a lab."""

VERSION = 4
"""The format of that file. Version 1 had no number, and a single image for all hosts, with Debian 11. Version
2 had no hosts behind routers, and version 3 no profiles: each is still written for the labs that it can
describe."""

FIRST_ADDRESS = 11
"""The offset of host1 in the subnet. This machine has offset 1."""

HOMES = (IPv4Network("192.168.1.0/24"), IPv4Network("172.31.1.0/24"))
"""The subnets for the inner side of routers. All routers of a lab have the same one, as in many homes."""

CLOUDS = (IPv4Network("10.128.0.0/14"), IPv4Network("172.24.0.0/14"))
"""The ranges for the private addresses of cloud hosts, with a /24 for each."""


def state_root() -> Path:
    """Where labs are kept: ``OVERWEAVE_LAB_STATE``, else /var/lib/overweave/lab."""
    return _root("OVERWEAVE_LAB_STATE", "/var/lib/overweave/lab")


def cache_root() -> Path:
    """Where images are kept: ``OVERWEAVE_LAB_CACHE``, else /var/cache/overweave/lab."""
    return _root("OVERWEAVE_LAB_CACHE", "/var/cache/overweave/lab")


def box_root() -> Path:
    """Where Vagrant boxes are kept: ``OVERWEAVE_BOX_CACHE``, else /var/cache/overweave/boxes."""
    return _root("OVERWEAVE_BOX_CACHE", "/var/cache/overweave/boxes")


def _root(variable: str, default: str) -> Path:
    path = os.environ.get(variable) or default
    if not re.fullmatch(r"/[A-Za-z0-9/._-]+", path):
        raise UsageError(
            f"{variable} is '{path}'",
            hint="give an absolute path of letters, digits and . _ - only, because it becomes a mount option",
        )
    return Path(path)


def check_name(name: str) -> str:
    """Raises `UsageError` unless ``name`` fits into a network interface's 15 characters."""
    if not re.fullmatch(r"[a-z][a-z0-9]{0,7}", name):
        raise UsageError(
            f"'{name}' can't be the name of a lab",
            hint="use 1 to 8 lower-case letters and digits, starting with a letter: it becomes part of "
            "interface names",
        )
    return name


def lock_file(name: str) -> Path:
    return state_root() / f"{name}.lock"


def parse_subnet(text: str) -> IPv4Network:
    """Raises `UsageError` unless ``text`` is an IPv4 range in CIDR form."""
    try:
        return IPv4Network(text)
    except ValueError as error:
        raise UsageError(
            f"'{text}' can't be the subnet of a lab: {error}", hint="write it like 10.96.1.0/24"
        ) from None


@frozen
class Spec:
    """The hosts take the ``engines`` in turn. ``images`` are the folders of their images in the cache, and
    ``cgroups`` the lab's folders in this machine's control groups. ``behind_nat``: the numbers of the hosts
    that have a router of their own. The hosts take the ``profiles`` in turn, too; see `like`."""

    name: str
    engines: tuple[str, ...]
    subnet: str
    count: int
    images: tuple[str, ...]
    cgroups: tuple[str, ...]
    behind_nat: tuple[int, ...] = ()
    profiles: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Raises `UsageError` if the subnet is too small for this number of hosts."""
        if not 1 <= self.count <= self.room:
            raise UsageError(
                f"a lab in {self.subnet} has 1 to {self.room} hosts, not {self.count}",
                hint="choose fewer --hosts, or a larger --subnet",
            )

    @property
    def network(self) -> IPv4Network:
        return IPv4Network(self.subnet)

    @property
    def room(self) -> int:
        """The most hosts that the lab can have."""
        return min(self.network.num_addresses - FIRST_ADDRESS - 1, 999)

    @property
    def folder(self) -> Path:
        return state_root() / self.name

    @property
    def lock(self) -> Path:
        """The lock file for changes to the lab. It exists as long as the lab."""
        return lock_file(self.name)

    @property
    def bridge(self) -> str:
        return f"owbr-{self.name}"

    @property
    def gateway(self) -> IPv4Address:
        """The machine's own address on the lab's bridge."""
        return self.network[1]

    @property
    def numbers(self) -> range:
        return range(1, self.count + 1)

    def address(self, number: int) -> IPv4Address:
        """The address at which this machine and the other hosts reach a host: its own, or its router's."""
        return self.network[FIRST_ADDRESS + number - 1]

    @property
    def home(self) -> IPv4Network:
        """The subnet between a router and its host. The router has the first address, the host the second."""
        return next(home for home in HOMES if not home.overlaps(self.network))

    @property
    def cloud(self) -> IPv4Network:
        return next(cloud for cloud in CLOUDS if not cloud.overlaps(self.network))

    def in_cloud(self, number: int) -> bool:
        """Whether a host has the network of the profile ``cloud``. ``behind_nat`` goes first."""
        return "cloud" in self.like(number) and number not in self.behind_nat

    def own_address(self, number: int) -> IPv4Address:
        """The address of a host's eth0."""
        if self.in_cloud(number):
            return self.cloud[256 * number + 2]
        return self.home[2] if number in self.behind_nat else self.address(number)

    def engine(self, number: int) -> str:
        return self.engines[(number - 1) % len(self.engines)]

    def like(self, number: int) -> frozenset[str]:
        """The profiles of a host, such as ``ubuntu`` and ``cloud``. A plain Debian host has none."""
        turns = self.profiles or ("debian",)
        return profiles.parse(turns[(number - 1) % len(turns)])

    def image(self, number: int) -> Path:
        """The folder of a host's image."""
        return Path(self.images[(number - 1) % len(self.images)])

    def veth(self, number: int) -> str:
        """This machine's end of a host's cable."""
        return f"ow-{self.name}-{number}"

    def plug(self, number: int) -> str:
        """The interface that replaces the cable at the bridge while it is slow."""
        return f"os-{self.name}-{number}"

    def namespace(self, number: int) -> str:
        return f"overweave-{self.name}-host{number}"

    def router(self, number: int) -> str:
        """The network namespace of the router in front of a host."""
        return f"overweave-{self.name}-router{number}"

    def save(self) -> None:
        fields = {"version": VERSION, **asdict(self)}
        for newest in ("profiles", "behind_nat"):
            if fields[newest]:
                break
            del fields[newest]
            fields["version"] -= 1
        text = json.dumps(fields, indent=2)
        write_atomically(self.folder / SPEC, text + "\n")

    @classmethod
    def read(cls, name: str) -> Spec | None:
        """The spec of the lab with this name, None if there is none.

        Raises `LabUnavailable` if a later Overweave wrote it.
        """
        try:
            fields = json.loads((state_root() / name / SPEC).read_text())
        except FileNotFoundError:
            return None
        version = fields.pop("version", 1)
        if version > VERSION:
            raise LabUnavailable(
                f"lab '{name}' was made by a later Overweave: {SPEC} has version {version}, not {VERSION}",
                hint="use that version of Overweave, also to take the lab down",
            )
        if version == 1:
            del fields["suite"]
            fields |= {"engines": [DEFAULT], "images": [fields.pop("image")]}
        lists = {key: tuple(value) for key, value in fields.items() if isinstance(value, list)}
        return cls(**{**fields, **lists})
