"""Reads inventories of many hosts, one in each format in which people have so many."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from benchmarks import process
from benchmarks.tools import FAB, ROOT

MEMORY = 2 << 20
"""KiB of address space that the program gets."""
LIMITED = ("sh", "-c", 'ulimit -v "$0" && exec "$@"', str(MEMORY))
LIMIT = 2.0
"""The most seconds of a processor, for 10,000 hosts."""


def texts(count: int) -> Mapping[str, str]:
    """The same hosts in each format."""
    addresses = {f"web{n}": f"10.{n >> 16}.{n >> 8 & 255}.{n & 255}" for n in range(1, count + 1)}
    own = {name: {"address": address, "zone": "rack1"} for name, address in addresses.items()}
    variables = {name: {"ansible_host": a, "ansible_user": "ops"} for name, a in addresses.items()}
    contexts = (
        {"Name": name, "Description": "", "DockerEndpoint": f"ssh://ops@{address}", "Current": False}
        for name, address in addresses.items()
    )
    return {
        "YAML": "hosts:\n"
        + "".join(f"  {n}:\n    address: {a}\n    zone: rack1\n" for n, a in addresses.items()),
        "JSON": json.dumps({"hosts": own}, indent=2),
        "Ansible": json.dumps(
            {"_meta": {"hostvars": variables}, "all": {"hosts": list(addresses)}}, indent=4
        ),
        "Docker contexts": "\n".join(map(json.dumps, contexts)),
        "a list": "\n".join(f"ops@{address}" for address in addresses.values()),
    }


def measure(count: int, runs: int) -> Iterator[tuple[str, float]]:
    """Each format with the median of processor seconds. Raises `OSError` if a run fails."""
    with TemporaryDirectory() as folder:
        file = Path(folder, "inventory")
        for name, text in texts(count).items():
            file.write_text(text)
            yield name, median(_read(file) for _ in range(runs))


def _read(file: Path) -> float:
    done = process.run(
        (*LIMITED, FAB, "show-inventory", "--inventory", str(file), "--json", "-"), cwd=str(ROOT)
    )
    if done.status:
        raise OSError(f"{file}: {done.err}")
    return done.processor_seconds
