"""Keeps a lab host sending orders in several ways, and counts what becomes of them."""

from __future__ import annotations

import contextlib
import json
import shutil
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from benchmarks import shop_client
from benchmarks.shop_client import LOST, SENT, TIMEOUT_SECONDS
from benchmarks.workload import must
from overweave.core.errors import DeadlineExceeded
from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

ANSWERS = "/root/orders"
SICK = "sick"
"""The version that listens and answers, but fails its health check."""
Events = Mapping[str, tuple[Callable[[], object], str]]
"""What causes each event, and the version that must serve after it."""


class Answer(NamedTuple):
    began: float
    seconds: float
    way: str
    text: str

    @property
    def is_lost(self) -> bool:
        return self.text.startswith(LOST)


@dataclass(frozen=True)
class Orders:
    """Each of the ``ways`` has the address with the port that the ``host`` calls, and the service that must
    answer."""

    host: LabHost
    ways: Mapping[str, tuple[str, str]]

    @contextlib.contextmanager
    def send(self) -> Iterator[None]:
        shutil.copy(shop_client.__file__, f"/proc/{self.host.pid}/root/root")
        client = "python3", "/root/shop_client.py", json.dumps(self.ways)
        output = f"--property=StandardOutput=truncate:{ANSWERS}"
        must(self.host, "systemd-run", "--unit=orders", "--property=Type=exec", output, *client)
        yield
        must(self.host, "systemctl", "stop", "orders")

    def measure_events(
        self, setup: str, first: str, events: Events, proxies: Sequence[str] = ()
    ) -> dict[str, list[Answer]]:
        """Print a row for each event, once the ``first`` version serves, and return the answers in each. The
        containers of the ``proxies`` are restarted if they have lost their servers for good."""
        columns = ("setup", "event", "s", *self.ways, "notes")
        print("\nlost orders, and the longest wait of any other")
        print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
        counted = {}
        with self.send():
            self.await_version(first)
            for name, (cause, version) in events.items():
                began = time.time()
                cause()
                seconds, notes = time.time() - began, []
                try:
                    self.await_version(version)
                except DeadlineExceeded:
                    if not proxies:
                        raise
                    notes.append("down until the proxies were restarted")
                counted[name] = answers = self.collect(began, time.time())
                if notes:
                    must(self.host, "docker", "restart", *proxies)
                    self.await_version(version)
                notes += _list_faults(answers, began)
                cells = (setup, name, f"{seconds:.0f}", *self.format_counts(answers), "; ".join(notes))
                print(f"| {' | '.join(cells)} |", flush=True)
        return counted

    def format_counts(self, answers: Sequence[Answer]) -> Iterator[str]:
        for way in self.ways:
            own = [answer for answer in answers if answer.way == way]
            longest = max((answer.seconds for answer in own if not answer.is_lost), default=0)
            yield f"{sum(answer.is_lost for answer in own)} of {len(own)}, {longest:.1f} s"

    def read(self, since: float) -> list[Answer]:
        """Return the latest line of each order that was sent since then."""
        *lines, _ = Path(f"/proc/{self.host.pid}/root{ANSWERS}").read_text().split("\n")
        rows = {(row[0], row[2]): row for row in (line.split("|") for line in lines)}.values()
        answers = (Answer(float(began), float(seconds), way, text) for began, seconds, way, text in rows)
        return [answer for answer in answers if answer.began >= since]

    def collect(self, began: float, ended: float) -> list[Answer]:
        """Wait for the answers to all orders that were sent between these times, and return them."""

        def read() -> list[Answer]:
            return [answer for answer in self.read(began) if answer.began < ended]

        wait_for(lambda: all(a.text != SENT for a in read()), 3 * TIMEOUT_SECONDS, "the last answers")
        return read()

    def await_version(self, version: str) -> None:
        """Wait until this version has given the last five answers of each way. Raises `DeadlineExceeded`."""
        since = time.time()

        def is_serving() -> bool:
            recent = [answer for answer in self.read(since) if answer.text != SENT]
            return all([a.text for a in recent if a.way == way][-5:] == [version] * 5 for way in self.ways)

        wait_for(is_serving, 45, f"answers of version {version} through all proxies")


def _list_faults(answers: Sequence[Answer], began: float) -> Iterator[str]:
    for text in sorted({answer.text for answer in answers if answer.is_lost or answer.text == SICK}):
        times = [answer.began - began for answer in answers if answer.text == text]
        yield f"{len(times)} {text} from {min(times):.1f} to {max(times):.1f} s"
