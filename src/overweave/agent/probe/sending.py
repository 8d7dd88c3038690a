"""The send loop of SYNs, pings and DNS queries. Each caller brings its own schedule."""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from typing import TypeVar

    from overweave.agent.runtime.loop import Action, EventLoop

    Key = TypeVar("Key")


def send_each(
    probes: Iterable[tuple[Key, Action]],
    on_error: Callable[[Key, OSError], object] | None = None,
    read_answers: Action | None = None,
) -> None:
    """Send each probe once. A probe is a key for ``on_error``, and the function that transmits it.

    ``read_answers`` is called after each probe. Without it, a round trip includes the time to send all other
    probes, and the answers to a long burst overflow the socket.
    """
    for key, transmit in probes:
        try:
            transmit()
        except OSError as e:
            if on_error:
                on_error(key, e)
        if read_answers:
            read_answers()


def send_with_retries(
    loop: EventLoop,
    unanswered: Mapping[Key, Action],
    waits: Sequence[float],
    on_error: Callable[[Key, OSError], object] | None = None,
) -> None:
    """Run the event loop while sending probes with retries: for each of ``waits``, call the send functions
    in ``unanswered``, and then wait that many seconds.

    The caller removes a probe from ``unanswered`` when its answer comes, and stops the loop when none is
    left. A wait begins only after all probes are sent, because on a busy host sending alone could use it
    up.
    """

    def send_and_wait(seconds: float, *later: float) -> None:
        """Send the unanswered probes. After ``seconds``, retry with the ``later`` waits, or stop if none is
        left."""
        send_each(list(unanswered.items()), on_error)
        loop.call_later(seconds, (lambda: send_and_wait(*later)) if later else loop.stop)
        if not unanswered:
            loop.stop()

    send_and_wait(*waits)
    loop.run()
