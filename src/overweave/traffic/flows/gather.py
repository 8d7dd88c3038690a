"""Asks the hosts for their flows, and names the ends."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from ipaddress import ip_address, ip_network
from typing import Any

from overweave.agent.model.policy import EGRESS, INGRESS, LAST_PORT, RANGES, Policy, Rule
from overweave.agent.model.record_json import is_ip
from overweave.agent.tools.flow_jobs import JobRequestHandler
from overweave.agent.tools.flows import (
    MAX_FLOWS,
    MESH,
    PROXY,
    SEEN_BY_CLIENT,
    SEEN_BY_SERVER,
    FlowCount,
    FlowRequestHandler,
    HostFlowReport,
    merge_duplicate_flows,
)
from overweave.checks.gather import gather_facts
from overweave.checks.probing.check_agents import LIFE_SECONDS, AgentClient
from overweave.core.declared_networks import DECLARED_NETWORK_LABEL
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.lookup import describe_control_plane, load_data_paths
from overweave.fleet.networks import find_fleet_networks
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from .model import CONTAINER, HIDDEN, HOST, OUTSIDE, SERVICE, UNKNOWN, Flow, FlowParty, NetworkFlows

POLL_SECONDS = 5
"""The time between two readings. Connection tracking forgets a connection 10 s after its reset."""


def watch_flows(session: Session, seconds: float = 0) -> NetworkFlows:
    """Poll the hosts' connection tracking for ``seconds`` (0: read it once), and return who talked to whom on
    the network. Raises `Refused` if the network does not exist."""
    facts = session.read_only(partial(gather_facts, session))
    session.progress("", "reading connections" + (f" for {seconds:g} s" if seconds else ""))
    with ExitStack() as stack:

        def start_job_watcher(name: str) -> AgentClient[JobRequestHandler]:
            """Start a helper on a host that catches the connections of containers which exit between two
            readings."""
            agent = AgentClient(
                session, session.hosts[name], JobRequestHandler, seconds=LIFE_SECONDS + int(seconds)
            )
            return stack.enter_context(closing(agent))

        jobs = session.each(session.fleet.names if seconds else (), start_job_watcher).values
        read = partial(session.read_only, partial(gather_flows, session, facts, jobs=jobs))
        deadline, collected = session.clock.monotonic() + seconds, read()
        while (remaining := deadline - session.clock.monotonic()) > 0:
            session.clock.pause(min(remaining, POLL_SECONDS))
            latest = read()
            flows, dropped = (
                _merge_by_peak_counts((*collected.flows, *latest.flows)),
                _merge_by_peak_counts((*collected.dropped, *latest.dropped)),
            )
            collected = NetworkFlows(collected.network, flows, dropped, {**collected.unread, **latest.unread})
    return replace(collected, flows=_drop_unnamed_copies(collected.flows), seconds=seconds)


def _drop_unnamed_copies(flows: Sequence[Flow]) -> tuple[Flow, ...]:
    """Drop each flow with an unidentified client or server if an identified flow has the same addresses and
    port.

    A server remembers a short-lived container's connection after that container has exited, and then knows
    only its address.
    """

    def find_ends(flow: Flow) -> tuple[object, ...]:
        """Return a flow's client address, server address, protocol and port."""
        return flow.client.address, flow.server.address, flow.protocol, flow.port

    known = {find_ends(flow) for flow in flows if flow.is_named}
    return tuple(flow for flow in flows if flow.is_named or find_ends(flow) not in known)


def gather_flows(
    session: Session,
    facts: FleetFacts,
    rules: Sequence[Rule] = (),
    jobs: Mapping[str, AgentClient[JobRequestHandler]] | None = None,
) -> NetworkFlows:
    """Read the network's connections from the hosts' conntrack tables once, and resolve client and server
    addresses to names.

    Many outside addresses may be summarised as one range, but never addresses that the deployed network
    policy or the further policy ``rules`` tell apart. ``jobs`` has, by host, a running helper that records
    the connections of containers which exit between two readings.
    """
    network, hosts = facts.fleet.network.name, {name: facts.hosts[name] for name in session.fleet.names}
    networks_by_host = {
        name: fact for name, host in hosts.items() if (fact := host.network(network)) and fact.spans_hosts
    }
    if not networks_by_host:
        hint = describe_control_plane(facts).missing_network_hint
        raise Refused(
            f"there is no network {network} that spans these hosts",
            hint=hint or "`overweave networks` lists them, and --network NAME chooses another",
        )
    policy = next(
        filter(None, (path.find_policy(hosts.values(), network) for path in load_data_paths())), None
    )
    further = find_fleet_networks(facts)
    # The main network stands for all, since one policy covers them.
    is_main = not any(DECLARED_NETWORK_LABEL in fact.labels for fact in networks_by_host.values())
    watched = [*networks_by_host.values(), *(further.values() if is_main else ())]
    ranges = (
        policy.config.all_ranges if policy else sorted({item for fact in watched for item in fact.subnets})
    )
    allows = (allow for rule in (*rules, *(policy.rules if policy else ())) for allow in rule.allow)
    distinct_ranges = {item for allow in allows if allow.kind == RANGES for item in allow.values}
    distinct_ranges.update(address for host in hosts.values() for address in _classify_host_addresses(host))
    networks = list(dict.fromkeys(fact.name for fact in watched))
    answers: dict[str, HostFlowReport] = {}
    ended_jobs: list[tuple[str, HostFlowReport]] = []
    unread = {name: "its engine does not run" for name, host in hosts.items() if not host.running}

    def read_host_flows(name: str) -> None:
        """Read one host's tracked connections and keep its report, or the reason why the report is missing or
        incomplete."""
        addresses = list(_classify_host_addresses(hosts[name]))
        has_policy = any(path.enforces_policy(hosts[name]) for path in load_data_paths())
        with closing(AgentClient(session, session.hosts[name], FlowRequestHandler)) as program:
            try:
                answer = program.call(
                    FlowRequestHandler.read_flows,
                    networks,
                    list(ranges),
                    addresses,
                    list(distinct_ranges),
                    has_policy,
                )
                answers[name] = require_valid_report(answer)
                if jobs and name in jobs:
                    ended = jobs[name].call(
                        JobRequestHandler.read_ended_jobs, networks, list(ranges), addresses
                    )
                    ended_jobs.extend((name, require_valid_report(job)) for job in ended)
            except ValueError as e:
                unread[name] = to_safe_line(e, 200)
                return
        if answer.left_out:
            unread[name] = f"it has {answer.left_out} more flows than the {MAX_FLOWS} busiest"

    session.each(networks_by_host, read_host_flows).all()
    flows, dropped = name_flow_ends(answers, hosts, ranges, policy)
    # Jobs often get one address after each other, so each is named alone.
    owners = {name: HostFlowReport(answer.owners, [], [], 0) for name, answer in answers.items()}
    for name, job in ended_jobs:
        witnessed = [flow._replace(witnesses=SEEN_BY_CLIENT | SEEN_BY_SERVER) for flow in job.flows]
        with_job = owners | {name: HostFlowReport([*owners[name].owners, *job.owners], witnessed, [], 0)}
        flows = _merge_by_peak_counts((*flows, *name_flow_ends(with_job, hosts, ranges, policy)[0]))
    return NetworkFlows(network, flows, dropped, {name: unread[name] for name in hosts if name in unread})


def require_valid_report(report: HostFlowReport) -> HostFlowReport:
    """Return a host's report if its addresses, ports and counts are well-formed. Raises `ValueError`."""
    addresses = (address for owner in report.owners for address in owner.addresses)
    if not (all(map(is_ip, addresses)) and all(map(_is_valid_flow, (*report.flows, *report.dropped)))):
        raise ValueError("its answer is no list of flows")
    return report


def _is_valid_flow(flow: FlowCount) -> bool:
    """Return whether a flow that a host reported has well-formed addresses, protocol, port and counts."""
    return (
        (flow.client in (PROXY, MESH) or is_ip(flow.client))
        and is_ip(flow.server)
        and (not flow.last or (is_ip(flow.last) and (":" in flow.last) == (":" in flow.server)))
        and flow.protocol.isalnum()
        and 0 <= flow.port <= LAST_PORT
        and 0 <= flow.open <= flow.connections
    )


def _classify_host_addresses(host: HostFacts) -> dict[str, bool]:
    """Map each address of a host to whether it is on one of Docker's bridges."""
    listed = (
        (interface, a)
        for interface in host.interfaces.all
        for a in (*interface.addresses, *interface.addresses6)
    )
    return {str(a).partition("/")[0]: interface.is_dockers for interface, a in listed}


def name_flow_ends(
    answers: Mapping[str, HostFlowReport],
    hosts: Mapping[str, HostFacts],
    ranges: Sequence[str],
    policy: Policy | None,
) -> tuple[tuple[Flow, ...], tuple[Flow, ...]]:
    """Resolve the client and server addresses in the hosts' reports to names. Return the flows that pass, and
    those that the network policy dropped.

    ``ranges`` are the network's subnets. No host is contacted.
    """
    names = _PartyResolver(answers, hosts, ranges)
    reporters = {
        flow[:4]: host for host, report in answers.items() for flow in (*report.flows, *report.dropped)
    }

    def resolve_flows(counted: Iterable[FlowCount], *, witnessed: bool) -> Iterator[Flow]:
        """Yield the flows without duplicates, with client and server names and the network policy's
        verdict.

        With ``witnessed``, an address resolves to a container only if that container's conntrack table has
        the flow, since addresses are reused.
        """
        for counted_flow in merge_duplicate_flows(counted):
            if flow := names.resolve_flow(counted_flow, reporters[counted_flow[:4]], witnessed=witnessed):
                yield flow.with_policy_verdict(policy) if policy else flow

    dropped = _merge_by_peak_counts(
        resolve_flows(
            (counted_flow for report in answers.values() for counted_flow in report.dropped), witnessed=False
        )
    )
    flows = resolve_flows(
        (counted_flow for report in answers.values() for counted_flow in report.flows), witnessed=True
    )
    # Its sender still remembers a connection that the policy has cut.
    denied_keys = {_make_flow_key(flow) for flow in dropped if flow.denial}
    passing = (
        flow for flow in flows if flow.connections and flow.hosts and _make_flow_key(flow) not in denied_keys
    )
    return _merge_by_peak_counts(passing), dropped


class _PartyResolver:
    """Resolves the addresses of flows to containers, services, hosts or outside ranges."""

    def __init__(
        self, answers: Mapping[str, HostFlowReport], hosts: Mapping[str, HostFacts], ranges: Sequence[str]
    ):
        """Index the addresses of containers, services and hosts. ``ranges`` are the container network's
        subnets."""
        self._ranges = [ip_network(one) for one in ranges]
        self._owners = {
            address: (host, owner)
            for host, answer in answers.items()
            for owner in answer.owners
            for address in owner.addresses
        }
        self._hosts: dict[tuple[str, str], FlowParty] = {}
        for name, host in hosts.items():
            for address, is_dockers in _classify_host_addresses(host).items():
                is_inside = self._is_in_network(address)
                by_name = (EGRESS,) if address == host.advertised else ()
                party = FlowParty(
                    HOST, name, address, by_name=(INGRESS, EGRESS) if is_inside or is_dockers else by_name
                )
                # The bridges of all hosts have the same addresses.
                self._hosts[name if is_dockers and not is_inside else "", address] = party

    def _is_in_network(self, address: str) -> bool:
        """Return whether the address is in a subnet of the observed container network."""
        parsed = ip_address(address)
        return any(parsed in subnet for subnet in self._ranges)

    def resolve_flow(self, counted: FlowCount, reporter: str, *, witnessed: bool) -> Flow | None:
        """Return a flow that the host ``reporter`` saw, with its client and server resolved to names.

        Return None for Overweave's own test traffic, and for a swarm task's duplicate of a
        client-to-service flow. With ``witnessed``, an address resolves to a container only if that
        container's conntrack table has the flow, since addresses are reused.
        """
        if any(end in self._owners and not self._owners[end][1].terms for end in counted[:2]):
            return None
        witnesses = counted.witnesses if witnessed else SEEN_BY_CLIENT | SEEN_BY_SERVER
        client = self._resolve_party(
            counted.client, counted.last, reporter, is_witness=bool(witnesses & SEEN_BY_CLIENT)
        )
        server = self._resolve_party(
            counted.server, counted.last, reporter, is_witness=bool(witnesses & SEEN_BY_SERVER)
        )
        return Flow(
            client,
            server,
            to_safe_line(counted.protocol, 10),
            counted.port,
            counted.connections,
            counted.open,
        )

    def _resolve_party(
        self, address: str, last_address: str, reporter: str, *, is_witness: bool
    ) -> FlowParty:
        """Identify the container, service, host or outside range behind an address that the host
        ``reporter`` saw.

        - ``last_address``: the end of the range if ``address`` is the first of many outside addresses,
          else "".
        - ``is_witness``: whether the container that now has the address tracks the connection. If not, the
          connection is taken to be from an earlier container with that address.
        """
        if address in (PROXY, MESH):
            return FlowParty(HIDDEN, address, "")
        if address in self._owners:
            host, owner = self._owners[address]
            name, terms = to_safe_line(owner.name, 1000), frozenset(owner.terms)
            if owner.is_service:
                return FlowParty(SERVICE, name, address, terms=terms)
            # A connection that a container does not know is one of its address's last owner.
            if is_witness or not owner.tracks or ":" in address:
                return FlowParty(CONTAINER, name, address, host, terms)
        elif party := self._hosts.get((reporter, address)) or self._hosts.get(("", address)):
            return party
        if self._is_in_network(address):
            return FlowParty(UNKNOWN, address, address)
        return FlowParty(
            OUTSIDE, _compute_covering_range(address, last_address) if last_address else address, address
        )


def _compute_covering_range(first: str, last: str) -> str:
    """Return the smallest CIDR range that contains both addresses."""
    low = ip_address(first)
    length = max(low.max_prefixlen - (int(low) ^ int(ip_address(last))).bit_length(), 0)
    return str(ip_network((low, length), strict=False))


def _make_flow_key(flow: Flow) -> tuple[Any, ...]:
    """Return the key by which flows are deduplicated and sorted.

    A range of outside addresses counts by its CIDR alone, because its sample address changes between
    readings.
    """
    server, client = (
        (party.name, party.host, party.kind, "" if party.kind == OUTSIDE else party.address)
        for party in (flow.server, flow.client)
    )
    return server[:2], flow.protocol, flow.port, client, server, flow.denial or ()


def _merge_by_peak_counts(flows: Iterable[Flow]) -> tuple[Flow, ...]:
    """Merge duplicate flows, keeping the highest counts, and return them sorted."""
    by_key: dict[tuple[Any, ...], Flow] = {}
    for flow in flows:
        old = by_key.get(key := _make_flow_key(flow), flow)
        by_key[key] = replace(
            flow, connections=max(flow.connections, old.connections), open=max(flow.open, old.open)
        )
    return tuple(by_key[key] for key in sorted(by_key))
