"""Has a caller's kernel repeat the first packet of a connection each second, so that it gets through as soon
as a hold ends. By default, the last try within a minute comes after 35 s.

Linux has the setting since 6.5. A value that somebody else has chosen stays. All functions act on the network
namespace of the calling thread.
"""

from __future__ import annotations

import contextlib
import socket

from .listeners import NETLINK_SOCK_DIAG, dump_sockets
from .netlink import open_netlink_socket

SETTING = "/proc/sys/net/ipv4/tcp_syn_linear_timeouts"
USUAL_REPEATS, QUICK_REPEATS = 4, 59
"""So many repeats come a second apart: by default, and during a hold."""
SYN_SENT, REPEATS_OFFSET = 2, 3
"""A state of TCP, and where an inet_diag_msg counts the repeats."""


def quicken_repeats() -> None:
    _replace_setting(USUAL_REPEATS, QUICK_REPEATS)


def restore_repeats() -> None:
    """Undo `quicken_repeats`. The kernel then gives up each call that has already had ten repeats."""
    _replace_setting(QUICK_REPEATS, USUAL_REPEATS)


def has_quick_repeats() -> bool:
    return _read_setting() == QUICK_REPEATS


def has_quickened_calls() -> bool:
    """Return whether a call still waits that has had more repeats than usual. Raises `OSError`."""
    with open_netlink_socket(NETLINK_SOCK_DIAG) as sock:
        return any(
            message[REPEATS_OFFSET] > USUAL_REPEATS
            for family in (socket.AF_INET, socket.AF_INET6)
            for message in dump_sockets(sock, family, socket.IPPROTO_TCP, (SYN_SENT,))
        )


def _read_setting() -> int | None:
    with contextlib.suppress(OSError), open(SETTING, encoding="ascii") as file:
        return int(file.read())
    return None


def _replace_setting(old: int, new: int) -> None:
    if _read_setting() == old:
        # Without the change, calls wait as they do on older kernels.
        with contextlib.suppress(OSError), open(SETTING, "w", encoding="ascii") as file:
            file.write(str(new))
