"""The policy that allows just the flows that were seen, in the words of an inventory. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.policy import EGRESS, INGRESS, PROTOCOLS, Ports, make_label_term
from overweave.agent.tools.flows import SWARM_SERVICE_LABEL
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.inventory.policy import MAX_ITEMS, MAX_TEXT_LENGTH

from .model import CONTAINER, HIDDEN, HOST, SERVICE, Flow, FlowParty

NAME_PATTERN = re.compile(rf"[A-Za-z0-9][A-Za-z0-9_.-]{{0,{MAX_TEXT_LENGTH // 2}}}")
SelectorKeys = tuple[tuple[str, str], ...]


@frozen
class AllowEntry:
    """An entry in the ``allow`` list of a suggested network policy rule.

    - ``peer``: the selector of the allowed peer; None allows anybody.
    - ``ports``: the allowed ports; empty allows every protocol and port.
    - ``remark``: a comment for the reader.
    """

    peer: SelectorKeys | None
    ports: tuple[str, ...] = ()
    remark: str = ""


@frozen
class SuggestedRule:
    """A network policy rule that is proposed from observed traffic.

    - ``direction``: ingress or egress.
    - ``selector``: the selector of the containers to which the rule applies.
    - ``remark``: a comment for the reader.
    """

    direction: str
    selector: SelectorKeys
    allow: tuple[AllowEntry, ...] = ()
    remark: str = ""


BASE_RULES = (
    SuggestedRule(INGRESS, (), (), "each container accepts only what a rule below allows,"),
    SuggestedRule(EGRESS, (), (AllowEntry(()),), "and calls only containers, and what a rule below allows"),
)


def suggest_policy(flows: Iterable[Flow]) -> list[SuggestedRule]:
    """Return network policy rules that allow the observed flows, except flows that the current policy
    forbids or that have an unidentified end.

    A flow between two containers gets only an ingress rule, for the server.
    """

    def make_rule_key(flow: Flow) -> tuple[str, SelectorKeys]:
        """Return the direction and selector of the rule that allows a flow: ingress to its server if that is
        a container or service, else egress from its client."""
        is_server_on_network = flow.server.kind in (CONTAINER, SERVICE)
        return (
            (INGRESS, _choose_selector(flow.server))
            if is_server_on_network
            else (EGRESS, _choose_selector(flow.client))
        )

    rules = group_by_key((make_rule_key(flow), flow) for flow in flows if flow.is_named and not flow.denial)
    order = sorted(rules, key=lambda rule: (rule[0] != INGRESS, rule[1]))
    return [
        *BASE_RULES,
        *(SuggestedRule(*rule, tuple(_build_allow_entries(rule[0], rules[rule]))) for rule in order),
    ]


def _choose_selector(party: FlowParty) -> SelectorKeys:
    """Return the policy selector for a flow's container: its Compose service, else its swarm service, else
    its name. A label value that the inventory would reject as a name is skipped."""

    def get_label_value(label: str) -> str:
        prefix = make_label_term(f"{label}=")
        values = (term.removeprefix(prefix) for term in party.terms if term.startswith(prefix))
        return next(filter(NAME_PATTERN.fullmatch, values), "")

    if (project := get_label_value(PROJECT_LABEL)) and (service := get_label_value(SERVICE_LABEL)):
        return ("project", project), ("service", service)
    if service := get_label_value(SWARM_SERVICE_LABEL):
        return (("label", f"{SWARM_SERVICE_LABEL}={service}"),)
    return (("name", party.name),)


def _choose_peer_selector(direction: str, party: FlowParty) -> tuple[SelectorKeys | None, str]:
    """Return the selector that matches ``party`` in the ``allow`` list of an ingress or egress rule (None
    for anybody), and a comment to print with it."""
    if party.kind == HIDDEN:
        return None, f"from anybody: {party.name} hides the client"
    if party.kind in (CONTAINER, SERVICE):
        return _choose_selector(party), ""
    if party.kind != HOST:
        return (("range", party.name),), "many addresses" if party.name != party.address else ""
    if direction in party.by_name:
        return (("host", party.name),), ""
    return (("range", party.address),), party.name + (
        " and all its containers" if direction == INGRESS else ""
    )


def _build_allow_entries(direction: str, flows: list[Flow]) -> Iterator[AllowEntry]:
    """Yield the ``allow`` entries of an ingress or egress rule: each peer in these flows, with the ports that
    were used."""
    public_ports = {flow.ports for flow in flows if flow.client.kind == HIDDEN}
    peers = group_by_key(
        (_choose_peer_selector(direction, flow.client if direction == INGRESS else flow.server), flow)
        for flow in flows
        if flow.client.kind == HIDDEN or flow.ports not in public_ports
    )
    for (peer, remark), peer_flows in sorted(peers.items(), key=lambda item: item[0][0] or ()):
        if other_protocols := sorted({flow.ports for flow in peer_flows if flow.protocol not in PROTOCOLS}):
            yield AllowEntry(
                peer, (), "; ".join(filter(None, (remark, f"all protocols, for {other_protocols[0]}")))
            )
            continue
        ports = list(_format_port_ranges(peer_flows))
        for first in range(0, len(ports), MAX_ITEMS):
            yield AllowEntry(peer, tuple(ports[first : first + MAX_ITEMS]), remark)


def _format_port_ranges(flows: Iterable[Flow]) -> Iterator[str]:
    """Yield the flows' ports as text, with consecutive ports merged, as in tcp/8000-8002."""
    # Consecutive ports are equally far from their places in the list.
    ports = enumerate(sorted({(flow.protocol, flow.port) for flow in flows}))
    for (protocol, _), run in groupby(
        ports, key=lambda indexed_port: (indexed_port[1][0], indexed_port[1][1] - indexed_port[0])
    ):
        numbers = [port for _, (_, port) in run]
        yield str(Ports(protocol, numbers[0], numbers[-1])) if numbers[0] else protocol
