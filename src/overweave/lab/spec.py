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
from .recipe import DEFAULT_ENGINE, get_variant

SPEC_FILE = "lab.json"
"""The file that makes a folder a lab."""

SPEC_VERSION = 5
"""The format version of lab.json. Version 1 had no number, and a single image for all hosts, with Debian 11.
Version 2 had no hosts behind routers, version 3 no profiles, and version 4 no engines from folders: each of
these is still written for the labs that it can describe."""

FIRST_HOST_OFFSET = 11
"""The offset of host1 in the subnet. This machine has offset 1."""

HOME_SUBNETS = (IPv4Network("192.168.1.0/24"), IPv4Network("172.31.1.0/24"))
"""The subnets for the inner side of routers. All routers of a lab have the same one, as in many homes."""

CLOUD_RANGES = (IPv4Network("10.128.0.0/14"), IPv4Network("172.24.0.0/14"))
"""The ranges for the private addresses of cloud hosts, with a /24 for each."""


def get_state_root() -> Path:
    """Return the folder of all labs: ``OVERWEAVE_LAB_STATE``, else /var/lib/overweave/lab."""
    return _read_path_variable("OVERWEAVE_LAB_STATE", "/var/lib/overweave/lab")


def cache_root() -> Path:
    """Return the folder of all images: ``OVERWEAVE_LAB_CACHE``, else /var/cache/overweave/lab."""
    return _read_path_variable("OVERWEAVE_LAB_CACHE", "/var/cache/overweave/lab")


def get_box_root() -> Path:
    """Return the folder of all Vagrant boxes: ``OVERWEAVE_BOX_CACHE``, else /var/cache/overweave/boxes."""
    return _read_path_variable("OVERWEAVE_BOX_CACHE", "/var/cache/overweave/boxes")


def _read_path_variable(variable: str, default: str) -> Path:
    path = os.environ.get(variable) or default
    if not re.fullmatch(r"/[A-Za-z0-9/._-]+", path):
        raise UsageError(
            f"{variable} is '{path}'",
            hint="give an absolute path of letters, digits and . _ - only, because it becomes a mount option",
        )
    return Path(path)


def check_lab_name(name: str) -> str:
    """Return ``name`` if it is valid for a lab, else raise `UsageError`. It must fit into a network
    interface's 15 characters."""
    if not re.fullmatch(r"[a-z][a-z0-9]{0,7}", name):
        raise UsageError(
            f"'{name}' can't be the name of a lab",
            hint="use 1 to 8 lower-case letters and digits, starting with a letter: it becomes part of "
            "interface names",
        )
    return name


def get_lock_path(name: str) -> Path:
    """Return the path of the named lab's lock file."""
    return get_state_root() / f"{name}.lock"


def parse_subnet(text: str) -> IPv4Network:
    """Parse an IPv4 range in CIDR form. Raises `UsageError` for any other text."""
    try:
        return IPv4Network(text)
    except ValueError as error:
        raise UsageError(
            f"'{text}' can't be the subnet of a lab: {error}", hint="write it like 10.96.1.0/24"
        ) from None


@frozen
class LabSpec:
    """The saved settings of a lab of local test hosts, from which all its names and addresses are derived.

    - ``engines``: the Docker variants or folders of programs, which are assigned to the hosts round-robin.
    - ``count``: the number of hosts.
    - ``images``: the folders of the engines' base images in the cache.
    - ``cgroups``: the lab's folders in this machine's control groups.
    - ``behind_nat``: the numbers of the hosts that have a NAT router of their own.
    - ``profiles``: the systems to imitate (see `get_profiles`), which are also assigned round-robin.
    - ``programs``: for each engine, the cache's copy of its folder, or "". Empty if no engine is a folder.
    """

    name: str
    engines: tuple[str, ...]
    subnet: str
    count: int
    images: tuple[str, ...]
    cgroups: tuple[str, ...]
    behind_nat: tuple[int, ...] = ()
    profiles: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Raises `UsageError` if the subnet is too small for this number of hosts."""
        if not 1 <= self.count <= self.room:
            raise UsageError(
                f"a lab in {self.subnet} has 1 to {self.room} hosts, not {self.count}",
                hint="choose fewer --hosts, or a larger --subnet",
            )

    @property
    def network(self) -> IPv4Network:
        """The subnet of the lab's bridge."""
        return IPv4Network(self.subnet)

    @property
    def room(self) -> int:
        """The maximum number of hosts that the lab can have."""
        return min(self.network.num_addresses - FIRST_HOST_OFFSET - 1, 999)

    @property
    def folder(self) -> Path:
        """The folder with the lab's settings, ssh key and host disks."""
        return get_state_root() / self.name

    @property
    def lock(self) -> Path:
        """The lock file for changes to the lab. It exists as long as the lab."""
        return get_lock_path(self.name)

    @property
    def bridge(self) -> str:
        """The name of the lab's bridge interface."""
        return f"owbr-{self.name}"

    @property
    def gateway(self) -> IPv4Address:
        """The machine's own address on the lab's bridge."""
        return self.network[1]

    @property
    def host_numbers(self) -> range:
        """The numbers of the hosts, starting at 1."""
        return range(1, self.count + 1)

    def address(self, number: int) -> IPv4Address:
        """Return the address at which this machine and the other hosts reach a host: its own, or its
        router's."""
        return self.network[FIRST_HOST_OFFSET + number - 1]

    @property
    def home(self) -> IPv4Network:
        """The private subnet between a simulated home NAT router and its host. The router has the first
        address, the host the second."""
        return next(home for home in HOME_SUBNETS if not home.overlaps(self.network))

    @property
    def cloud_range(self) -> IPv4Network:
        """The range for the private addresses of cloud hosts."""
        return next(cloud for cloud in CLOUD_RANGES if not cloud.overlaps(self.network))

    def is_cloud_host(self, number: int) -> bool:
        """Return whether a host imitates a cloud VM, with a private address behind 1:1 NAT. A host in
        ``behind_nat`` gets a home router instead."""
        return "cloud" in self.get_profiles(number) and number not in self.behind_nat

    def get_eth0_address(self, number: int) -> IPv4Address:
        """Return the address of a host's eth0."""
        if self.is_cloud_host(number):
            return self.cloud_range[256 * number + 2]
        return self.home[2] if number in self.behind_nat else self.address(number)

    def engine(self, number: int) -> str:
        """Return the name of the Docker variant whose image host ``number`` has, such as ``28`` or
        ``20.10-consul``."""
        return get_variant(self.get_given_engine(number))

    def get_given_engine(self, number: int) -> str:
        """Return a host's entry of ``--engine``: a Docker variant, or a folder."""
        return self.engines[(number - 1) % len(self.engines)]

    def get_programs(self, number: int) -> Path | None:
        """Return the cache's folder with the programs that replace those of a host's image, if any do."""
        copy = self.programs and self.programs[(number - 1) % len(self.programs)]
        return Path(copy) if copy else None

    def get_profiles(self, number: int) -> frozenset[str]:
        """Return a host's profiles, such as ``ubuntu`` and ``cloud``. A plain Debian host has none."""
        rotation = self.profiles or ("debian",)
        return profiles.parse_profiles(rotation[(number - 1) % len(rotation)])

    def image(self, number: int) -> Path:
        """Return the folder of a host's image."""
        return Path(self.images[(number - 1) % len(self.images)])

    def get_veth_name(self, number: int) -> str:
        """Return the name of this machine's end of a host's veth pair."""
        return f"ow-{self.name}-{number}"

    def plug(self, number: int) -> str:
        """Return the name of the TAP interface that replaces a host's veth on the bridge while its link is
        slowed down."""
        return f"os-{self.name}-{number}"

    def get_host_namespace(self, number: int) -> str:
        """Return the name of a host's network namespace."""
        return f"overweave-{self.name}-host{number}"

    def get_router_namespace(self, number: int) -> str:
        """Return the name of the network namespace of the router in front of a host."""
        return f"overweave-{self.name}-router{number}"

    def save(self) -> None:
        """Write the settings to the lab's lab.json, in the oldest version of the format that can hold
        them."""
        fields = {"version": SPEC_VERSION, **asdict(self)}
        for newest in ("programs", "profiles", "behind_nat"):
            if fields[newest]:
                break
            del fields[newest]
            fields["version"] -= 1
        text = json.dumps(fields, indent=2)
        write_atomically(self.folder / SPEC_FILE, text + "\n")

    @classmethod
    def read(cls, name: str) -> LabSpec | None:
        """Read the spec of the lab with this name, or return None if there is no such lab.

        Raises `LabUnavailable` if a later Overweave wrote it.
        """
        try:
            fields = json.loads((get_state_root() / name / SPEC_FILE).read_text())
        except FileNotFoundError:
            return None
        version = fields.pop("version", 1)
        if version > SPEC_VERSION:
            raise LabUnavailable(
                f"lab '{name}' was made by a later Overweave: {SPEC_FILE} has version {version}, "
                f"not {SPEC_VERSION}",
                hint="use that version of Overweave, also to take the lab down",
            )
        if version == 1:
            del fields["suite"]
            fields |= {"engines": [DEFAULT_ENGINE], "images": [fields.pop("image")]}
        lists = {key: tuple(value) for key, value in fields.items() if isinstance(value, list)}
        return cls(**{**fields, **lists})
