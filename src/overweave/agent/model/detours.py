"""Says whose calls may be led to another replica than they name. Pure.

A proxy picks any replica anyway. Any other client may mean the one that it calls, as a shard or a master.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from .members import answers_for_members
from .programs import PROXY_PROCESSES

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from .placement import Placement

DETOUR_SECONDS = 30
"""A detour outlasts a restart of the monitor, but not its end."""
BYSTANDERS = re.compile(
    # What starts and supervises them. A script has its file's name, of which the kernel keeps 15 characters.
    r"(a|ba|da)?sh|.*\.sh|.*entrypo.*|(docker|dumb)-init|tini(-static)?|catatonit|pause|supervisord|forego"
    r"|s6-.*|runsv(dir)?"
    # What waits, logs, and renews their settings and certificates.
    r"|sleep|cat|tail|tee|crond?|r?syslogd|svlogd|rotatelogs|logrotate|inotifywait|docker-gen|certbot"
    # BusyBox leaves its watchdog to the first process, also from a health check.
    r"|timeout"
    # Varnish's own.
    r"|cache-main|varnish(log|ncsa)"
)
"""The processes beside which a proxy still counts as one. They call no service."""
INTERPRETERS = re.compile(rb"/(lib|mod_)(php|python|perl|ruby|luajit|wsgi)[^/\n]*\.so")
"""The libraries with which a proxy runs an application in its own process."""


def has_interpreter(program: str, maps: bytes) -> bool:
    """Return whether a proxy's process has loaded one of the `INTERPRETERS`, given its memory's ``maps``.
    OpenResty links LuaJIT whatever its settings are."""
    found = {language for _, language in INTERPRETERS.findall(maps)}
    return bool(found - {b"luajit"} if program.startswith("openresty") else found)


def recognize_proxy(programs: Collection[str]) -> str:
    """Return the name of the proxy among the programs of a network namespace; "" if anything else there may
    call a service. A detour would hold for that, too."""
    callers = sorted(name for name in programs if not BYSTANDERS.fullmatch(name))
    return callers[0] if callers and PROXY_PROCESSES.issuperset(callers) else ""


def is_interchangeable(placement: Placement, service: str) -> bool:
    """Return whether one replica of a service may answer a proxy's call of another."""
    is_exempt = service in (*placement["detour_exceptions"], *placement["jobs"])
    return not (is_exempt or answers_for_members(placement, service))


def follow_translations(detours: Mapping[str, str], translations: Mapping[str, str]) -> dict[str, str]:
    """Return a client's detours by address, given the stand-in of each failed replica, and the translations
    that `up` has written there.

    A kernel translates a call only once, and the detours come first. So they also cover the addresses that
    lead to a failed replica, and end where a call of the stand-in would.
    """
    ends = {old: translations.get(new, new) for old, new in detours.items()}
    reached = {**{address: address for address in ends}, **translations}
    return {address: ends[end] for address, end in reached.items() if end in ends and ends[end] not in ends}
