"""Turns Ctrl-C and SIGTERM into a `KeyboardInterrupt`, at a place where that leaves no lock held.

Python raises it wherever the main thread is. paramiko takes its locks before the `try` that releases them, so
the connection could hang for ever, just when changes have to be rolled back over it.
"""

from __future__ import annotations

import signal
import sys
import threading
from types import FrameType

WITH_LOCKS = ("paramiko", "threading", "concurrent.futures", "overweave.remote.ssh.channel")
SLEEPING = threading.Condition.wait.__code__
"""Where these modules wait. They are prepared for an error there."""


def interrupt_safely() -> None:
    # If a service manager stops a task, the task cleans up as after Ctrl-C.
    signal.signal(signal.SIGTERM, _interrupt)
    # A shell has its background jobs ignore Ctrl-C.
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        signal.signal(signal.SIGINT, _interrupt)


def _interrupt(number: int, frame: FrameType | None) -> None:
    # The thread may be stuck, so a second signal does not wait.
    again = sys.getprofile() is _interrupt_when_safe
    if again or _is_safe(frame) or (frame and frame.f_code is SLEEPING):
        sys.setprofile(None)
        raise KeyboardInterrupt
    sys.setprofile(_interrupt_when_safe)


def _interrupt_when_safe(frame: FrameType, event: str, _: object) -> None:
    """Python calls it at each call and return of the main thread, until it raises."""
    sleeps = event == "c_call" and frame.f_code is SLEEPING
    if sleeps or (event == "return" and not _swallows(frame) and _is_safe(frame.f_back)):
        raise KeyboardInterrupt


def _is_safe(frame: FrameType | None) -> bool:
    while frame:
        if _swallows(frame) or frame.f_globals.get("__name__", "").startswith(WITH_LOCKS):
            return False
        frame = frame.f_back
    return True


def _swallows(frame: FrameType) -> bool:
    """Python ignores what finalizers raise, and the callbacks of weak references."""
    return frame.f_code.co_name == "__del__" or "weakref" in frame.f_globals.get("__name__", "")
