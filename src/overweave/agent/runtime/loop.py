"""The event loop of a program. asyncio takes longer to load than most programs run."""

from __future__ import annotations

import heapq
import itertools
import os
import select
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    Action = Callable[[], object]

MAX_BURST = 64
"""An action takes at most this many packets or connections, so that a flood can't starve the others."""


class EventLoop:
    """A single-threaded loop, based on poll(2), that runs callbacks for sockets, input lines and timers."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._actions: dict[int, dict[int, Action]] = {}
        self._timers: list[tuple[float, int, Action]] = []
        self._order = itertools.count()
        self._running = True

    def call_later(self, seconds: float, action: Action) -> None:
        """Call ``action`` once, after ``seconds``."""
        heapq.heappush(self._timers, (time.monotonic() + seconds, next(self._order), action))

    def on_readable(self, sock: socket.socket, action: Action | None) -> None:
        """Call ``action`` whenever the socket has data or an error; None ends that."""
        self._set_poll_action(sock.fileno(), select.POLLIN, action)

    def pause(self, sock: socket.socket, seconds: float) -> None:
        """Stop watching a socket for input, and resume after ``seconds``."""
        action = self._actions[sock.fileno()][select.POLLIN]
        self.on_readable(sock, None)
        self.call_later(seconds, lambda: self.on_readable(sock, action) if sock.fileno() >= 0 else None)

    def on_writable(self, sock: socket.socket, action: Action | None) -> None:
        self._set_poll_action(sock.fileno(), select.POLLOUT, action)

    def on_line(self, action: Callable[..., object], descriptor: int = 0) -> None:
        """Call ``action`` with the words of each line of input. The end of the input stops the loop."""
        rest = b""

        def read_lines() -> None:
            nonlocal rest
            chunk = os.read(descriptor, 1 << 16)
            if not chunk:
                self.stop()
            *lines, rest = (rest + chunk).split(b"\n")
            for words in filter(None, (line.decode().split() for line in lines)):
                action(*words)

        self._set_poll_action(descriptor, select.POLLIN, read_lines)

    def close(self, sock: socket.socket) -> None:
        """Stop watching a socket, and close it."""
        if self._actions.pop(sock.fileno(), None):
            self._poll.unregister(sock)
        sock.close()

    def stop(self) -> None:
        self._running = False

    def run(self) -> None:
        while self._running:
            wait = max(self._timers[0][0] - time.monotonic(), 0) * 1000 if self._timers else None
            # An earlier action may close a socket, and a new one may get its number.
            ready = [(fd, events, self._actions[fd]) for fd, events in self._poll.poll(wait)]
            for fd, events, actions in ready:
                for event in (select.POLLOUT, select.POLLIN):
                    wanted = events & (event | select.POLLERR | select.POLLHUP)
                    if wanted and self._actions.get(fd) is actions and event in actions:
                        actions[event]()
            now = time.monotonic()
            while self._running and self._timers and self._timers[0][0] <= now:
                heapq.heappop(self._timers)[2]()

    def _set_poll_action(self, fd: int, event: int, action: Action | None) -> None:
        """Set the callback for a poll event on a descriptor, or remove it with None."""
        actions = self._actions.setdefault(fd, {})
        actions.pop(event, None)
        if action:
            actions[event] = action
        self._poll.register(fd, sum(actions))
        if not actions:
            self._poll.unregister(fd)
            del self._actions[fd]
