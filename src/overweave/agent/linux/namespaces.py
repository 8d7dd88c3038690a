"""Enters network namespaces. A socket stays in the one where it was opened."""

from __future__ import annotations

import contextlib
import functools
import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

CLONE_NEWNET = 0x40000000
CURRENT_NAMESPACE = "/proc/thread-self/ns/net"
HOST_NAMESPACE = ""
"""In place of a path: the namespace that the program runs in."""


@contextlib.contextmanager
def enter_namespace(path: str) -> Iterator[None]:
    """Run the block in a network namespace; other threads stay where they are. Raises `OSError`."""
    if path == HOST_NAMESPACE:
        yield
        return
    with open(path, "rb", 0) as namespace, _restore_namespace_on_exit():
        load_system_call("setns")(namespace.fileno(), CLONE_NEWNET)
        yield


def create_namespace() -> str:
    """Create a network namespace, and return its path. It has no name, so it ends with the program. Raises
    `OSError`."""
    with _restore_namespace_on_exit():
        load_system_call("unshare")(CLONE_NEWNET)
        return f"/proc/{os.getpid()}/fd/{os.open(CURRENT_NAMESPACE, os.O_RDONLY)}"


@contextlib.contextmanager
def _restore_namespace_on_exit() -> Iterator[None]:
    with open(CURRENT_NAMESPACE, "rb", 0) as original:
        try:
            yield
        finally:
            load_system_call("setns")(original.fileno(), CLONE_NEWNET)


@functools.lru_cache(maxsize=None)
def load_system_call(name: str) -> Callable[..., None]:
    """Return a wrapper of the named C library function that raises `OSError` if the call fails."""
    if native := getattr(os, name, None):
        return native  # type: ignore[no-any-return]
    # Before Python 3.12. It is slow to load, and Debian's python3-minimal lacks it.
    try:
        import ctypes
    except ImportError:
        raise OSError("this Python lacks ctypes") from None
    function = getattr(ctypes.CDLL(None, use_errno=True), name)

    def call_checked(*arguments: int | bytes) -> None:
        """Call the C function, and raise `OSError` from errno unless it returns 0."""
        if function(*arguments):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    return call_checked
