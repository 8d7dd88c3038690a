"""Who changed what on a host, and when: an append-only log of JSON lines on the host itself.

A run writes one line when it begins, one for each step with its outcome, and one when it ends. A run without
an end was interrupted.
"""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, field
from datetime import UTC, datetime
from typing import Any

from overweave.core.command import change_script
from overweave.core.errors import Interrupted, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.parallel import Cancel, each
from overweave.core.printable import one_line
from overweave.core.protocols import Progress, Writer
from overweave.core.render import script

FOLDER = "/var/log/overweave"
FILE = "audit.jsonl"
LINE_LIMIT = 8192
"""The most bytes of a line with its line break. Longer texts are cut."""
ROTATE_AT = 1 << 20
"""A file of so many bytes is renamed to ``audit.jsonl.1``, the one before it to ``.2``, …"""
KEPT = 5
"""How many rotated files stay."""

OK, FAILED, ROLLED_BACK, BROKEN_OFF = "ok", "failed", "rolled back", "broken off"
"""Outcomes. Readers of the log call a run without an end `BROKEN_OFF`."""

BEGIN, STEP, END = "begin", "step", "end"
"""Kinds of lines."""

FROM = "@FROM@"
APPEND = """\
set -e
umask 077
from=$4
if [ ! "$from" ]; then
    [ -d "$1" ] || mkdir -p "$1"
    chmod 700 "$1"
    from=$(came_from)
fi
exec 9< "$1"
# Of the folder: the file goes when it is rotated.
flock -w 5 9 2>/dev/null || true
file=$1/audit.jsonl
if [ -e "$file" ]; then
    [ "$4" ] || chmod 600 "$file"
    if [ "$(stat -c %s "$file")" -ge "$2" ]; then
        n=$3
        while [ "$n" -gt 1 ]; do
            old=$((n - 1))
            [ ! -e "$file.$old" ] || mv -f "$file.$old" "$file.$n"
            n=$old
        done
        mv -f "$file" "$file.1"
    elif [ "$(tail -c 1 "$file")" ]; then
        # A disk was full in the middle of a line.
        echo >> "$file"
    fi
fi
while IFS= read -r line; do
    printf '%s%s%s\\n' "${line%%@FROM@*}" "$from" "${line#*@FROM@}" >> "$file"
done
printf %s "$from"
"""
"""Append the lines from standard input. ``$1`` is the folder, ``$2`` and ``$3`` are `ROTATE_AT` and `KEPT`,
``$4`` is the address that the connection comes from, if it is known. The script prints that address."""


@frozen
class Run:
    """One run of a task. ``who`` is user@machine. ``sudo_user`` became that user by sudo, "" if nobody
    did."""

    id: str
    who: str
    sudo_user: str
    version: str
    task: str


def now() -> datetime:
    return datetime.now(UTC)


def stamp(time: datetime, separator: str = "T") -> str:
    """ISO 8601 in UTC, with milliseconds."""
    return time.astimezone(UTC).isoformat(sep=separator, timespec="milliseconds").replace("+00:00", "Z")


@frozen
class Audit:
    """Writes the log on the hosts of ``writers``, and nothing about other hosts.

    Several threads may use it at once, each for hosts of its own. A log that can't be written stops no run:
    ``warn`` is called once for that host. Only `Interrupted` is raised.
    """

    writers: Mapping[str, Writer]
    run: Run
    cancel: Cancel
    warn: Progress
    now: Callable[[], datetime] = now
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _from: dict[str, str] = field(default_factory=dict)
    _unwritable: set[str] = field(default_factory=set)
    _unsent: dict[str, list[str]] = field(default_factory=dict)
    _held: set[str] = field(default_factory=set)

    def begin(self, host: str, plan_digest: str, steps: Sequence[str]) -> None:
        """``steps`` are those that the plan has for this host."""
        self._append(host, BEGIN, {"plan": plan_digest, "steps": list(steps)})

    def step(self, host: str, text: str, outcome: str, seconds: float, error: str = "") -> None:
        """A step of the whole fleet has the ``host`` "", and goes into every host's log."""
        more = {"error": error.strip().partition("\n")[0]} if error else {}
        self._append(host, STEP, {"step": text, "outcome": outcome, "seconds": round(seconds, 3)} | more)

    def end(self, host: str, outcome: str) -> None:
        """After an interruption, the caller lifts the cancellation first."""
        self._append(host, END, {"outcome": outcome})

    @contextlib.contextmanager
    def together(self, host: str) -> Iterator[None]:
        """Write the block's lines for a host at its end, in one round trip."""
        self._held.add(host)
        try:
            yield
        finally:
            self._held.remove(host)
            # After an interruption, they go with the line that ends the run.
            self.cancel.check()
            self._send(host)

    def _append(self, host: str, kind: str, fields: dict[str, Any]) -> None:
        if not host:
            each(self.writers, lambda name: self._append(name, kind, fields), cancel=self.cancel).all()
            return
        if host not in self.writers:
            return
        self._unsent.setdefault(host, []).append(line(self.now(), self.run, kind, fields) + "\n")
        if host not in self._held:
            self._send(host)

    def _send(self, host: str) -> None:
        if not (text := "".join(self._unsent.pop(host, ()))):
            return
        arguments = (FOLDER, str(ROTATE_AT), str(KEPT), self._from.get(host, ""))
        change = change_script(script("came-from.sh") + APPEND, *arguments, stdin=text.encode())
        try:
            answer = self.writers[host].do(change).stdout
        except Interrupted:
            raise
        except OverweaveError as e:
            with self._lock:
                warned = host in self._unwritable
                self._unwritable.add(host)
            if not warned:
                reason = one_line(getattr(e, "output", "") or e.message, 200)
                self.warn(host, f"warning: {FOLDER}/{FILE} can't be written: {reason}")
        else:
            self._from[host] = one_line(answer, 100)


class Silent(Audit):
    """Writes nowhere."""

    def __init__(self) -> None:
        super().__init__({}, Run("", "", "", "", ""), cancel=Cancel(), warn=lambda host, what: None)


def line(time: datetime, run: Run, kind: str, fields: Mapping[str, Any]) -> str:
    """One line of the log in ASCII, without its line break. With it the line has at most `LINE_LIMIT` bytes.

    The host replaces `FROM` by the address that the run came from. It comes before any other text.
    """
    of_run = asdict(run)
    whole = {
        "time": stamp(time),
        "run": one_line(of_run.pop("id"), 100),
        "from": FROM,
        **{key: one_line(text, 200) for key, text in of_run.items() if text},
        "kind": kind,
        **fields,
    }
    limit = 2000
    while len(text := json.dumps(_cut(whole, limit))) >= LINE_LIMIT - 200:
        limit //= 2
    return text


def _cut(whole: Mapping[str, Any], limit: int) -> dict[str, Any]:
    """Cut texts to ``limit`` characters, and lists to a fifth as many items."""
    cut: dict[str, Any] = {}
    for key, value in whole.items():
        if isinstance(value, str):
            cut[key] = one_line(value, limit)
        elif isinstance(value, list):
            shown = [one_line(item, max(limit // 2, 4)) for item in value[: limit // 5]]
            left = len(value) - len(shown)
            cut[key] = [*shown, f"… and {left} more"] if left else shown
        else:
            cut[key] = value
    return cut
