"""What each host is doing at the moment."""

from __future__ import annotations

from overweave.core.protocols import StepStart


class Activities:
    """The latest activity of each host, or else that of the whole fleet, whose host is ""."""

    def __init__(self) -> None:
        self._latest: dict[str, str] = {}
        self._running_steps: dict[str, list[StepStart]] = {}
        self._idle_hosts: set[str] = set()

    @property
    def has_running_steps(self) -> bool:
        return any(self._running_steps.values())

    def begin(self, host: str, activity: str) -> None:
        """Note an activity. One of the whole fleet ends those of all hosts that run no step."""
        for name in [""] if host else [*self._latest]:
            if not self._running_steps.get(name):
                self._latest.pop(name, None)
        self._latest[host] = activity
        self._idle_hosts.discard(host)
        if isinstance(activity, StepStart):
            self._running_steps.setdefault(host, []).append(activity)

    def finish_step(self, host: str, step: str) -> None:
        """Note that a step is done. Its host returns to another that still runs, if there is one."""
        running = [start for start in self._running_steps.get(host, ()) if start.step != step]
        self._running_steps[host] = running
        self._latest[host] = running[-1] if running else f"done: {step}"
        if not running:
            self._idle_hosts.add(host)

    def clear(self) -> None:
        self._latest.clear()
        self._running_steps.clear()

    def list_busy(self) -> list[tuple[str, str]]:
        """Return the hosts that are at work, each with its activity."""
        return [entry for entry in self._latest.items() if entry[0] not in self._idle_hosts]

    def list_rows(self, limit: int) -> list[tuple[str, str]]:
        """Return at most ``limit`` hosts with their activities. If there are more, those at work come first,
        and the last row counts the others."""
        rows = sorted(self._latest.items(), key=lambda row: (len(row[0]), row[0]))
        if len(rows) <= limit:
            return rows
        rows.sort(key=lambda row: row[0] in self._idle_hosts)
        return [*rows[: limit - 1], ("", f"and {len(rows) - limit + 1} more hosts")]
