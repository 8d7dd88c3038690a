"""The policy that allows just the flows that were seen, in the words of an inventory. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

from overweave.agent.flows import SWARM_SERVICE_LABEL
from overweave.agent.policy import EGRESS, INGRESS, PROJECT_LABEL, PROTOCOLS, SERVICE_LABEL, Ports, label_term
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.inventory.policy import MOST_CHARACTERS, MOST_ITEMS

from .model import CONTAINER, HIDDEN, HOST, SERVICE, Flow, Party

NAME = re.compile(rf"[A-Za-z0-9][A-Za-z0-9_.-]{{0,{MOST_CHARACTERS // 2}}}")
Keys = tuple[tuple[str, str], ...]


@frozen
class Entry:
    """Of ``allow``. Without a ``peer`` it allows anybody, and without ``ports`` every protocol."""

    peer: Keys | None
    ports: tuple[str, ...] = ()
    remark: str = ""


@frozen
class Suggested:
    """A rule."""

    direction: str
    selector: Keys
    allow: tuple[Entry, ...] = ()
    remark: str = ""


BASE = (
    Suggested(INGRESS, (), (), "each container accepts only what a rule below allows,"),
    Suggested(EGRESS, (), (Entry(()),), "and calls only containers, and what a rule below allows"),
)


def suggest(flows: Iterable[Flow]) -> list[Suggested]:
    """A flow between containers needs only its server's rule. What the present policy forbids stays so."""

    def rule_of(flow: Flow) -> tuple[str, Keys]:
        is_ours = flow.server.kind in (CONTAINER, SERVICE)
        return (INGRESS, _selector(flow.server)) if is_ours else (EGRESS, _selector(flow.client))

    rules = grouped((rule_of(flow), flow) for flow in flows if flow.is_named and not flow.denial)
    order = sorted(rules, key=lambda rule: (rule[0] != INGRESS, rule[1]))
    return [*BASE, *(Suggested(*rule, tuple(_entries(rule[0], rules[rule]))) for rule in order)]


def _selector(party: Party) -> Keys:
    """A label that the inventory would not take as a name is passed over."""

    def value(label: str) -> str:
        prefix = label_term(f"{label}=")
        values = (term.removeprefix(prefix) for term in party.terms if term.startswith(prefix))
        return next(filter(NAME.fullmatch, values), "")

    if (project := value(PROJECT_LABEL)) and (service := value(SERVICE_LABEL)):
        return ("project", project), ("service", service)
    if service := value(SWARM_SERVICE_LABEL):
        return (("label", f"{SWARM_SERVICE_LABEL}={service}"),)
    return (("name", party.name),)


def _peer(direction: str, party: Party) -> tuple[Keys | None, str]:
    """With a remark."""
    if party.kind == HIDDEN:
        return None, f"from anybody: {party.name} hides the client"
    if party.kind in (CONTAINER, SERVICE):
        return _selector(party), ""
    if party.kind != HOST:
        return (("range", party.name),), "many addresses" * (party.name != party.address)
    if direction in party.by_name:
        return (("host", party.name),), ""
    return (("range", party.address),), party.name + " and all its containers" * (direction == INGRESS)


def _entries(direction: str, flows: list[Flow]) -> Iterator[Entry]:
    public = {flow.ports for flow in flows if flow.client.kind == HIDDEN}
    peers = grouped(
        (_peer(direction, flow.client if direction == INGRESS else flow.server), flow)
        for flow in flows
        if flow.client.kind == HIDDEN or flow.ports not in public
    )
    for (peer, remark), its in sorted(peers.items(), key=lambda item: item[0][0] or ()):
        if odd := sorted({flow.ports for flow in its if flow.protocol not in PROTOCOLS}):
            yield Entry(peer, (), "; ".join(filter(None, (remark, f"all protocols, for {odd[0]}"))))
            continue
        ports = list(_spans(its))
        for first in range(0, len(ports), MOST_ITEMS):
            yield Entry(peer, tuple(ports[first : first + MOST_ITEMS]), remark)


def _spans(flows: Iterable[Flow]) -> Iterator[str]:
    # Consecutive ports are equally far from their places in the list.
    ports = enumerate(sorted({(flow.protocol, flow.port) for flow in flows}))
    for (protocol, _), run in groupby(ports, key=lambda at: (at[1][0], at[1][1] - at[0])):
        numbers = [port for _, (_, port) in run]
        yield str(Ports(protocol, numbers[0], numbers[-1])) if numbers[0] else protocol
