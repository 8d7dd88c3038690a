"""Enters network namespaces. A socket stays in the one where it was opened."""

from __future__ import annotations

import contextlib
import functools
import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

CLONE_NEWNET = 0x40000000
HOST = ""
"""In place of a path: the namespace that the program runs in."""


@contextlib.contextmanager
def inside(path: str) -> Iterator[None]:
    """Run the block in a network namespace; other threads stay where they are. Raises `OSError`."""
    if path == HOST:
        yield
        return
    with open("/proc/thread-self/ns/net", "rb", 0) as home, open(path, "rb", 0) as namespace:
        _setns()(namespace.fileno(), CLONE_NEWNET)
        try:
            yield
        finally:
            _setns()(home.fileno(), CLONE_NEWNET)


@functools.lru_cache(maxsize=None)
def _setns() -> Callable[[int, int], None]:
    if native := getattr(os, "setns", None):
        return native  # type: ignore[no-any-return]
    # Before Python 3.12. It is slow to load, and Debian's python3-minimal lacks it.
    try:
        import ctypes
    except ImportError:
        raise OSError("this Python lacks ctypes") from None
    libc = ctypes.CDLL(None, use_errno=True)

    def setns(descriptor: int, kind: int) -> None:
        if libc.setns(descriptor, kind):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    return setns
