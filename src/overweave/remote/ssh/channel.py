"""Channels that send nothing after they have been closed.

paramiko creates a message while it holds a channel's lock, but sends it after it has released the lock
(paramiko#1115). Meanwhile paramiko's own thread may close the channel, because the host has closed it. An
sshd that then gets a message from a closed channel hangs up, which ends everything on the connection. This
happened with the end of input that each command gets: once in some hundred deployments, on busy processors.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import paramiko
from paramiko.common import MSG_CHANNEL_CLOSE, MSG_CHANNEL_FAILURE


class OrderedChannel(paramiko.Channel):
    """An ssh channel whose close message can't overtake data that another thread is sending. The close
    message is queued for that thread, so the closing thread does not block."""

    _sending: threading.Lock
    _ends: deque[paramiko.Message]

    @classmethod
    def from_channel(cls, channel: paramiko.Channel) -> OrderedChannel:
        """Turn an existing channel into an `OrderedChannel` in place, because paramiko has no way to choose
        the class of new channels."""
        channel._sending = threading.Lock()  # type: ignore[attr-defined]
        channel._ends = deque()  # type: ignore[attr-defined]
        channel.__class__ = cls
        assert isinstance(channel, cls)
        return channel

    def close(self) -> None:
        # Else output that arrives just now is announced on the closed pipe of `fileno`, and that error ends
        # the whole connection.
        for buffer in (self.in_buffer, self.in_stderr_buffer):
            buffer.set_event(threading.Event())
        super().close()
        self._flush_close_messages()

    def shutdown(self, how: int) -> None:
        """Shut down one or both directions under the send lock, so that a close message can't overtake the
        EOF."""
        with self._hold_send_lock():
            super().shutdown(how)

    def _send(self, s: Any, m: paramiko.Message) -> int:
        """Send data under the send lock, so that a close message can't overtake it."""
        with self._hold_send_lock():
            return super()._send(s, m)  # type: ignore[misc,no-any-return]

    def _close_internal(self) -> tuple[()]:
        """Mark the channel as closed, and queue its EOF and close messages instead of returning them.

        The callers in paramiko hold the channel's lock, and would send the messages too early.
        """
        self._ends.extend(m for m in super()._close_internal() if m is not None)  # type: ignore[misc]
        return ()

    @contextmanager
    def _hold_send_lock(self) -> Iterator[None]:
        """Hold the send lock for the block, then send any queued close messages."""
        try:
            with self._sending:
                yield
        finally:
            self._flush_close_messages()

    def _flush_close_messages(self) -> None:
        """Send the queued close messages. If another thread is sending, that thread does so when it has
        finished."""
        while self._ends and self._sending.acquire(blocking=False):
            try:
                while self._ends:
                    self.transport._send_user_message(self._ends.popleft())  # type: ignore[union-attr]
            finally:
                self._sending.release()


def _wrap_close_handler(handler: Any) -> Any:
    """Wrap a message handler of paramiko, so that queued close messages are sent after it."""

    def handle_and_flush(channel: paramiko.Channel, message: paramiko.Message) -> None:
        """Call paramiko's handler, then send the channel's queued close messages."""
        handler(channel, message)
        if isinstance(channel, OrderedChannel):
            channel._flush_close_messages()

    return handle_and_flush


CLOSE_HANDLERS: dict[int, Any] = {
    MSG_CHANNEL_CLOSE: _wrap_close_handler(paramiko.Channel._handle_close),  # type: ignore[attr-defined]
    MSG_CHANNEL_FAILURE: _wrap_close_handler(paramiko.Channel._request_failed),  # type: ignore[attr-defined]
}
"""The functions by which a transport handles messages that close a channel."""
