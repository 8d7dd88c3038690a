"""The hosts of `-H`: addresses, aliases, ranges, and names and groups of the inventory."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import AddressValueError, IPv6Address

from overweave.core.errors import OverweaveError, UsageError
from overweave.core.model import Access, Fleet, Host
from overweave.core.names import container_name
from overweave.core.printable import one_line

from .fields import read_host_name

TARGET = re.compile(
    r"(?P<scheme>ssh://)?(?:(?P<user>[^@\s]+)@)?"
    r"(?:\[(?P<six>[^\s\]]+)\]|(?P<name>[^@\s\[\],:/]+))(?::(?P<port>\d{1,5}))?(?(scheme)/?)"
)
RANGE = re.compile(r"\[(\d+(?:[-:]\d+)?(?:,\d+(?:[-:]\d+)?)*)\]")
MOST = 10_000
"""The most hosts that ranges may stand for."""
SSH_PORT = 22


def refuse_twins(hosts: Iterable[Host]) -> None:
    """Raises `UsageError` if two hosts are the same machine, or would get containers of one name.

    Hosts behind different jump hosts may have one address. A machine that has two addresses is found when
    the run locks it.
    """
    seen: dict[tuple[object, ...], str] = {}
    by_container: dict[str, str] = {}
    for host in hosts:
        access = host.access
        address, port = access.address.lower().rstrip("."), access.port or SSH_PORT
        place = (address, port, access.jump, access.proxy_command)
        if place in seen:
            if host.name == seen[place]:
                raise UsageError(f"host given twice: {host.name}", hint="name each host once")
            raise UsageError(
                f"{seen[place]} and {host.name} are one machine: both are {address} port {port}",
                hint="leave one of them out",
            )
        seen[place] = host.name
        other = by_container.setdefault(container_name("of", host.name), host.name)
        if other != host.name:
            raise UsageError(
                f"{other} and {host.name}: their containers would have the same name",
                hint="give one of the hosts another name",
            )


def split_target(text: str) -> tuple[str | None, str, int | None]:
    """User, host and port of ``[ssh://][user@]address[:port]``; IPv6 with a port is ``[::1]:22``. Raises
    `ValueError` with the reason, which is "" if the text has another form."""
    word = text.strip()
    if match := TARGET.fullmatch(word):
        user, port = match["user"], match["port"]
        name = match["six"] or match["name"]
        if port is not None and not 0 < int(port) < 65536:
            raise ValueError(f"there is no port {port}; ports go from 1 to 65535")
    else:
        user, _, name = word.rpartition("@")
        port = None
        try:
            IPv6Address(name)
        except AddressValueError:
            raise ValueError("") from None
    return user or None, str(read_host_name(name)), int(port) if port else None


def parse_host(text: str) -> Host:
    """A host as typed after ``-H``. Raises `UsageError`."""
    try:
        user, name, port = split_target(text)
    except ValueError as e:
        shown = one_line(text, 100)
        if not str(e):
            raise UsageError(f"'{shown}' is not a host", hint="write it as [user@]address[:port]") from None
        reason, _, hint = str(e).partition("; ")
        raise UsageError(reason if shown in reason else f"'{shown}': {reason}", hint=hint) from None
    return Host(name, Access(name, user, port))


def expand(names: Iterable[str]) -> Iterator[str]:
    """The words of ``-H`` with their ranges written out: ``db[1-3]`` becomes three, ``db[1,3-5]`` four. The
    list was split at its commas before. Raises `UsageError`."""
    left, open_ = MOST, ""
    for name in names:
        open_ = f"{open_},{name}" if open_ else name
        if open_.count("[") > open_.count("]"):
            continue
        for word in _ranged(open_):
            left -= 1
            if left < 0:
                raise UsageError(f"-H: more than {MOST} hosts", hint="name fewer at once")
            yield word
        open_ = ""
    if open_:
        yield open_


def _ranged(word: str) -> Iterator[str]:
    match = RANGE.search(word)
    if match is None or match.span() == (0, len(word)):
        yield word
        return
    for part in match[1].split(","):
        first, _, last = part.replace(":", "-").partition("-")
        last = last or first
        if int(first) > int(last):
            raise UsageError(f"'{word}': {part} has no numbers", hint=f"write it as [{last}-{first}]")
        for number in range(int(first), int(last) + 1):
            written = f"{number:0{len(first)}}" if first.startswith("0") else str(number)
            yield from _ranged(word[: match.start()] + written + word[match.end() :])


def choose_hosts(
    names: Sequence[str],
    inventory: Fleet | None,
    groups: Mapping[str, Sequence[str]] | None = None,
    unusable: Mapping[str, OverweaveError] | None = None,
) -> Fleet:
    """The fleet that ``-H`` asks for: hosts of the inventory by name, address or group, or any other hosts.

    Without names it is the whole inventory. A user or port given with ``-H`` wins over the inventory's.
    ``unusable`` says why some hosts of the inventory can't be used.

    Raises `UsageError` if there are no hosts, or if a host is named twice, and the error of a host that can't
    be used.
    """
    groups, unusable = groups or {}, unusable or {}
    if not names:
        if inventory is None:
            raise UsageError(
                "no hosts", hint="give them with -H host1,host2 or in a file with --inventory FILE"
            )
        for error in unusable.values():
            raise error
        refuse_twins(inventory.hosts)
        return inventory
    known = {host.access.address: host for host in reversed(inventory.hosts)} if inventory else {}
    known |= {host.name: host for host in inventory.hosts} if inventory else {}
    hosts: list[Host] = []
    chosen, of_groups = set[str](), set[str]()
    for word in expand(names):
        typed = parse_host(word)
        members = None if typed.name in known else groups.get(typed.name)
        for name in (typed.name,) if members is None else members:
            if name in unusable:
                raise unusable[name]
            host = _as_given(known[name], typed.access) if name in known else typed
            # A host of a group may also be named on its own, but typing a host twice is a mistake.
            if host.name in (of_groups if members is None else chosen):
                continue
            if members is not None:
                of_groups.add(host.name)
            chosen.add(host.name)
            hosts.append(host)
    refuse_twins(hosts)
    return replace(inventory or Fleet(()), hosts=tuple(hosts))


def _as_given(host: Host, typed: Access) -> Host:
    access = replace(host.access, user=typed.user or host.access.user, port=typed.port or host.access.port)
    return replace(host, access=access)
