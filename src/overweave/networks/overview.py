"""`fab networks`: inspect all hosts at once, and put their networks into one overview."""

from __future__ import annotations

import difflib

from overweave.core.errors import UsageError
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.remote.facts import networks as facts
from overweave.remote.facts.networks import HostNetworks

from .model import Overview
from .records import Record, records_of
from .table import notes, rows
from .tree import tree

SHORTEST = 4
"""How many characters of an id are enough to name a network."""


def list_networks(session: Session, *, network: str = "", devices: bool = False) -> Overview:
    """All networks of all hosts, or only ``network``: a name, or the first characters of an id. ``devices``:
    also how they are built on each host. If a host does not answer, its reason is in ``problems``.

    Raises `UsageError` if no host has the network.
    """
    names = session.fleet.names
    session.progress("", f"inspecting the networks of {len(names)} host{'s' * (len(names) > 1)}")
    outcome = session.each(names, lambda n: facts.gather_networks(session.hosts[n], devices=devices))
    problems: dict[str, tuple[str, ...]] = {name: (e.message,) for name, e in outcome.errors.items()}
    problems |= {name: answer.problems for name, answer in outcome.values.items() if answer.problems}
    return overview(names, outcome.values, problems, network=network, devices=devices)


def overview(
    names: tuple[str, ...],
    answers: dict[str, HostNetworks],
    problems: dict[str, tuple[str, ...]],
    *,
    network: str = "",
    devices: bool = False,
) -> Overview:
    known = {host: records_of(answer) for host, answer in answers.items()}
    if network:
        known = _narrowed(known, network, problems)
    table = rows(answers, known)
    order = {presence.id: at for at, row in enumerate(table) for presence in row.hosts.values()}
    trees = None
    if devices:
        trees = tuple(
            tree(answer, sorted(known[host], key=lambda r: order[r.fact.id]), whole=not network)
            for host, answer in answers.items()
            if answer.containers is not None or answer.networks is not None
        )
    wrong = (
        [(host, words) for host, of_host in known.items() for record in of_host for words in record.wrong]
        if trees is None
        else [(host_tree.host, words) for host_tree in trees for words in host_tree.wrong]
    )
    return Overview(
        hosts=names,
        rows=table,
        problems=problems,
        wrong=tuple(wrong),
        notes=tuple(notes(table, [host for host, answer in answers.items() if answer.networks is not None])),
        trees=trees,
        names=_hosts_by_address(answers),
    )


def _narrowed(
    known: dict[str, tuple[Record, ...]], wanted: str, silent: dict[str, tuple[str, ...]]
) -> dict[str, tuple[Record, ...]]:
    """Networks with this name; if there are none, those whose id begins with it."""
    everything = [record for of_host in known.values() for record in of_host]
    ids = {r.fact.id for r in everything if r.fact.name == wanted}
    ids = ids or {r.fact.id for r in everything if len(wanted) >= SHORTEST and r.fact.id.startswith(wanted)}
    if ids:
        return {host: tuple(r for r in of_host if r.fact.id in ids) for host, of_host in known.items()}
    close = difflib.get_close_matches(wanted, sorted({r.fact.name for r in everything}), n=1)
    unknown = "".join(f"; {host}: {', '.join(why)}" for host, why in silent.items())
    raise UsageError(
        f"there is no network '{one_line(wanted, 60)}'{unknown}",
        hint=f"did you mean {close[0]}?" if close else "`fab networks` lists all networks",
    )


def _hosts_by_address(answers: dict[str, HostNetworks]) -> dict[str, str]:
    """Names of hosts by their addresses, to show where an overlay sends packets. Addresses that many hosts
    have, as that of docker0, are left out."""
    links = ((host, link) for host, answer in answers.items() if answer.own for link in answer.own.links)
    owners = grouped(
        (a.partition("/")[0], host) for host, link in links for a in (*link.addresses, *link.addresses6)
    )
    return {address: hosts[0] for address, hosts in owners.items() if len(set(hosts)) == 1}
