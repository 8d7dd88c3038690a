"""Turns Ctrl-C, SIGTERM and SIGHUP into a `KeyboardInterrupt`, at a place where that leaves no lock held.

Python raises it wherever the main thread is. paramiko takes its locks before the `try` that releases them, so
the connection could hang for ever, just when changes have to be rolled back over it.
"""

from __future__ import annotations

import os
import signal
import stat
import sys
import threading
from types import FrameType

LOCKING_MODULES = ("paramiko", "threading", "concurrent.futures", "overweave.remote.ssh.channel")
CONDITION_WAIT_CODE = threading.Condition.wait.__code__
"""Where these modules wait. They are prepared for an error there."""


def install_interrupt_handlers() -> None:
    # If a service manager stops a task, the task cleans up as after Ctrl-C.
    signal.signal(signal.SIGTERM, _handle_signal)
    # A shell has its background jobs ignore Ctrl-C.
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        signal.signal(signal.SIGINT, _handle_signal)
    # So does nohup with a hang-up.
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, _handle_hang_up)


def _handle_hang_up(signal_number: int, frame: FrameType | None) -> None:
    """Clean up as after Ctrl-C, although the terminal is gone. Only files still get the output."""
    # The shell and the kernel each send one.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    for descriptor in (1, 2):
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)
    _handle_signal(signal_number, frame)


def _handle_signal(signal_number: int, frame: FrameType | None) -> None:
    """Raise `KeyboardInterrupt` at once if that is safe or this is the second signal; otherwise defer it
    until no lock is held."""
    # The thread may be stuck, so a second signal does not wait.
    is_second_signal = sys.getprofile() is _interrupt_when_safe
    if is_second_signal or _is_safe_to_interrupt(frame) or (frame and frame.f_code is CONDITION_WAIT_CODE):
        sys.setprofile(None)
        raise KeyboardInterrupt
    sys.setprofile(_interrupt_when_safe)


def _interrupt_when_safe(frame: FrameType, event: str, _: object) -> None:
    """Raise `KeyboardInterrupt` once the main thread reaches a safe place.

    Python calls this profile hook at each call and return of the main thread, until it raises.
    """
    sleeps = event == "c_call" and frame.f_code is CONDITION_WAIT_CODE
    if sleeps or (
        event == "return" and not _is_swallowing_exceptions(frame) and _is_safe_to_interrupt(frame.f_back)
    ):
        raise KeyboardInterrupt


def _is_safe_to_interrupt(frame: FrameType | None) -> bool:
    """Return whether no frame on the stack may hold a library's lock or would swallow a
    `KeyboardInterrupt`."""
    while frame:
        if _is_swallowing_exceptions(frame) or frame.f_globals.get("__name__", "").startswith(
            LOCKING_MODULES
        ):
            return False
        frame = frame.f_back
    return True


def _is_swallowing_exceptions(frame: FrameType) -> bool:
    """Return whether the frame is a finalizer or a weak reference's callback, whose exceptions Python
    ignores."""
    return frame.f_code.co_name == "__del__" or "weakref" in frame.f_globals.get("__name__", "")
