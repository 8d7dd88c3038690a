"""Keeps the labs of several test processes on one machine apart."""

from __future__ import annotations

import fcntl
import os
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.harness.ci_list import count_boot
from tests.harness.engines import choose_engines
from tests.harness.second_try import boot_with_second_try

from overweave.lab import Lab


def _open_lock_file(name: str) -> int:
    # Only root runs labs. Other users merely import this, on machines that may have no /run/lock.
    parent = "/run/lock" if os.access("/run/lock", os.W_OK) else tempfile.gettempdir()
    folder = Path(parent, f"overweave-tests-{os.getuid()}")
    folder.mkdir(mode=0o700, exist_ok=True)
    return os.open(folder / name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def _claim_slot() -> int:
    """Claim the lowest slot number that no other process on this machine holds, until this process ends."""
    for number in range(50):
        lock = _open_lock_file(f"slot-{number}")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
        else:
            return number
    raise RuntimeError("50 runs of the tests hold a bed on this machine")


SLOT = _claim_slot()
"""Each process has a bed of its own: workers of pytest-xdist, and two runs of the tests at one time."""
LAB = f"x{SLOT}"
NET = f"10.98.{20 + SLOT}"
"""The first three octets of the addresses of the bed's hosts."""


@contextmanager
def hold_machine_lock(name: str) -> Iterator[None]:
    """Hold a lock against other test runs on this machine, for labs with fixed names and addresses."""
    lock = _open_lock_file(name)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def create_fresh_lab(
    name: str,
    hosts: int,
    subnet: str,
    engines: Sequence[str] = (),
    behind_nat: int = 0,
    like: Sequence[str] = (),
) -> Lab:
    """Create a lab. One of this name that a killed run left is removed first: the slot guarantees it is
    unused."""
    count_boot()
    engines = choose_engines(engines, like)
    for lab in Lab.all():
        if lab.name == name:
            lab.down()
    return boot_with_second_try(
        lambda: Lab.up(name, hosts=hosts, subnet=subnet, engines=engines, behind_nat=behind_nat, like=like)
    )
