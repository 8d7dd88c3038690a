"""`overweave networks`: inspect all hosts at once, and put their networks into one overview."""

from __future__ import annotations

import difflib

from overweave.core.errors import UsageError
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.remote.facts.docker import networks as facts
from overweave.remote.facts.docker.networks import HostNetworks

from .model import NetworksOverview
from .records import NetworkRecord, build_network_records
from .table import build_network_rows, iter_table_notes
from .tree import build_host_tree, describe_unseen_overlays

MIN_ID_PREFIX_LENGTH = 4
"""How many characters of an id are enough to name a network."""


def list_networks(session: Session, *, network: str = "", devices: bool = False) -> NetworksOverview:
    """Return an overview of the hosts' Docker networks, or only of ``network``: a name or an ID prefix.

    ``devices`` adds each host's interfaces and namespaces. If a host does not answer, the overview has the
    reason. Raises `UsageError` if no host has the network.
    """
    names = session.fleet.names
    session.progress(
        "", Activity(f"inspecting the networks of {len(names)} host{'s' if len(names) > 1 else ''}")
    )
    outcome = session.each(names, lambda n: facts.gather_networks(session.hosts[n], devices=devices))
    problems: dict[str, tuple[str, ...]] = {name: (e.message,) for name, e in outcome.errors.items()}
    problems |= {name: answer.problems for name, answer in outcome.values.items() if answer.problems}
    return build_overview(names, outcome.values, problems, network=network, devices=devices)


def build_overview(
    names: tuple[str, ...],
    answers: dict[str, HostNetworks],
    problems: dict[str, tuple[str, ...]],
    *,
    network: str = "",
    devices: bool = False,
) -> NetworksOverview:
    """Combine the hosts' ``answers`` into the table, faults and notes of `overweave networks`.

    ``names`` are all hosts that were asked. ``network`` limits the result to one network, and ``devices``
    adds each host's interfaces and namespaces.
    """
    records_by_host = {host: build_network_records(answer) for host, answer in answers.items()}
    if network:
        records_by_host = _filter_by_network(records_by_host, network, problems)
    table = build_network_rows(answers, records_by_host)
    order = {presence.id: index for index, row in enumerate(table) for presence in row.hosts.values()}
    trees = None
    if devices:
        trees = tuple(
            build_host_tree(
                answer,
                sorted(records_by_host[host], key=lambda r: order[r.fact.id]),
                all_sandboxes=not network,
            )
            for host, answer in answers.items()
            if answer.containers is not None or answer.networks is not None
        )
    faults = (
        [
            (host, fault)
            for host, host_records in records_by_host.items()
            for record in host_records
            for fault in record.wrong
        ]
        if trees is None
        else [(host_tree.host, fault) for host_tree in trees for fault in host_tree.wrong]
    )
    return NetworksOverview(
        hosts=names,
        rows=table,
        problems=problems,
        wrong=tuple(faults),
        notes=(
            *iter_table_notes(
                table, [host for host, answer in answers.items() if answer.networks is not None]
            ),
            *(note for host_tree in trees or () for note in describe_unseen_overlays(host_tree)),
        ),
        trees=trees,
        names=_map_addresses_to_hosts(answers),
    )


def _filter_by_network(
    records_by_host: dict[str, tuple[NetworkRecord, ...]], wanted: str, problems: dict[str, tuple[str, ...]]
) -> dict[str, tuple[NetworkRecord, ...]]:
    """Return each host's networks named ``wanted``, or else those with that ID prefix.

    Raises `UsageError` if none matches. The message includes ``problems``: why some hosts did not answer
    in full.
    """
    all_records = [record for host_records in records_by_host.values() for record in host_records]
    ids = {r.fact.id for r in all_records if r.fact.name == wanted}
    ids = ids or {
        r.fact.id for r in all_records if len(wanted) >= MIN_ID_PREFIX_LENGTH and r.fact.id.startswith(wanted)
    }
    if ids:
        return {
            host: tuple(r for r in host_records if r.fact.id in ids)
            for host, host_records in records_by_host.items()
        }
    close = difflib.get_close_matches(wanted, sorted({r.fact.name for r in all_records}), n=1)
    unknown = "".join(f"; {host}: {', '.join(why)}" for host, why in problems.items())
    raise UsageError(
        f"there is no network '{to_safe_line(wanted, 60)}'{unknown}",
        hint=f"did you mean {close[0]}?" if close else "`overweave networks` lists all networks",
    )


def _map_addresses_to_hosts(answers: dict[str, HostNetworks]) -> dict[str, str]:
    """Return host names by address, to show where an overlay sends packets. Addresses that several hosts
    have, such as docker0's, are left out."""
    links = (
        (host, link)
        for host, answer in answers.items()
        if answer.host_namespace
        for link in answer.host_namespace.links
    )
    owners = group_by_key(
        (a.partition("/")[0], host) for host, link in links for a in (*link.addresses, *link.addresses6)
    )
    return {address: hosts[0] for address, hosts in owners.items() if len(set(hosts)) == 1}
