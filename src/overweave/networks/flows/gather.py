"""Asks the hosts for their flows, and names the ends."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from ipaddress import ip_address, ip_network
from typing import Any, NamedTuple

from overweave.agent.flows import BY_CLIENT, BY_SERVER, MESH, MOST_FLOWS, PROXY, Counted, Owner, merged
from overweave.agent.policy import EGRESS, INGRESS, LAST_PORT, RANGES, Policy, Rule
from overweave.agent.records import is_ip
from overweave.core.errors import Refused
from overweave.core.printable import one_line
from overweave.overlay.check.agents import LIFE_SECONDS, Agent
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import (
    backend_of,
    load_data_paths,
)
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from .model import CONTAINER, HIDDEN, HOST, OUTSIDE, SERVICE, UNKNOWN, Flow, Flows, Party

AGAIN_SECONDS = 5
"""Tracking forgets a connection 10 s after its reset."""


class Answer(NamedTuple):
    """What `agent.flows.read` returns."""

    owners: list[Owner]
    flows: list[Counted]
    dropped: list[Counted]
    left_out: int


def watch_flows(session: Session, seconds: float = 0) -> Flows:
    """All that the hosts remember at any time within ``seconds``. Raises `Refused` without the network."""
    facts = session.read_only(partial(gather_facts, session))
    session.progress("", "reading connections" + f" for {seconds:g} s" * bool(seconds))
    with ExitStack() as stack:

        def follow_jobs(name: str) -> Agent:
            agent = Agent(session, session.hosts[name], "flow_jobs", seconds=LIFE_SECONDS + int(seconds))
            return stack.enter_context(closing(agent))

        jobs = session.each(session.fleet.names if seconds else (), follow_jobs).values
        read = partial(session.read_only, partial(gather_flows, session, facts, jobs=jobs))
        end, seen = session.clock.monotonic() + seconds, read()
        while (left := end - session.clock.monotonic()) > 0:
            session.clock.pause(min(left, AGAIN_SECONDS))
            now = read()
            flows, dropped = _highest((*seen.flows, *now.flows)), _highest((*seen.dropped, *now.dropped))
            seen = Flows(seen.network, flows, dropped, {**seen.unread, **now.unread})
    return replace(seen, flows=_drop_unnamed_copies(seen.flows), seconds=seconds)


def _drop_unnamed_copies(flows: Sequence[Flow]) -> tuple[Flow, ...]:
    """A server remembers a job's connection after the job has ended, and then knows only its address."""

    def find_ends(flow: Flow) -> tuple[object, ...]:
        return flow.client.address, flow.server.address, flow.protocol, flow.port

    known = {find_ends(flow) for flow in flows if flow.is_named}
    return tuple(flow for flow in flows if flow.is_named or find_ends(flow) not in known)


def gather_flows(
    session: Session, facts: FleetFacts, rules: Sequence[Rule] = (), jobs: Mapping[str, Agent] | None = None
) -> Flows:
    """Many outside addresses become one flow only if the hosts' policy and ``rules`` treat them alike.
    ``jobs`` are the hosts' programs that catch containers which end between two readings."""
    network, hosts = facts.fleet.network.name, {name: facts.hosts[name] for name in session.fleet.names}
    having = {name: its for name, host in hosts.items() if (its := host.network(network)) and its.spans_hosts}
    if not having:
        hint = backend_of(facts.fleet).missing_network_hint(facts)
        raise Refused(
            f"there is no network {network} that spans these hosts",
            hint=hint or "`fab networks` lists them, and --network NAME chooses another",
        )
    policy = next(
        filter(None, (path.find_policy(hosts.values(), network) for path in load_data_paths())), None
    )
    ranges = (
        policy.config.ranges if policy else sorted({one for its in having.values() for one in its.subnets})
    )
    allows = (allow for rule in (*rules, *(policy.rules if policy else ())) for allow in rule.allow)
    apart = {one for allow in allows if allow.kind == RANGES for one in allow.values}
    apart.update(address for host in hosts.values() for address in _addresses(host))
    answers: dict[str, Answer] = {}
    ended: list[tuple[str, Answer]] = []
    unread = {name: "its engine does not run" for name, host in hosts.items() if not host.running}

    def ask(name: str) -> None:
        arguments = (
            network,
            ranges,
            list(_addresses(hosts[name])),
            list(apart),
            any(path.enforces_policy(hosts[name]) for path in load_data_paths()),
        )
        with closing(Agent(session, session.hosts[name], "flows")) as program:
            try:
                answers[name] = answer = decode(program.ask("read", *arguments))
                if jobs and name in jobs:
                    ended.extend((name, decode(one)) for one in jobs[name].ask("read", *arguments[:3]))
            except (ValueError, TypeError) as e:
                unread[name] = one_line(e, 200)
                return
        if answer.left_out:
            unread[name] = f"it has {answer.left_out} more flows than the {MOST_FLOWS} busiest"

    session.each(having, ask).all()
    flows, dropped = named(answers, hosts, ranges, policy)
    # Jobs often get one address after each other, so each is named alone.
    owners = {name: Answer(answer.owners, [], [], 0) for name, answer in answers.items()}
    for name, job in ended:
        witnessed = [flow._replace(witnesses=BY_CLIENT | BY_SERVER) for flow in job.flows]
        with_job = owners | {name: Answer([*owners[name].owners, *job.owners], witnessed, [], 0)}
        flows = _highest((*flows, *named(with_job, hosts, ranges, policy)[0]))
    return Flows(network, flows, dropped, {name: unread[name] for name in hosts if name in unread})


def decode(value: Any) -> Answer:
    """Raises `ValueError`."""
    try:
        owners, flows, dropped, left_out = value
        flows, dropped = ([Counted(*one) for one in its] for its in (flows, dropped))
        answer = Answer([Owner(*one) for one in owners], flows, dropped, int(left_out))
        if all(map(_is_owner, answer.owners)) and all(map(_is_flow, (*answer.flows, *answer.dropped))):
            return answer
    except (TypeError, ValueError, OverflowError):
        pass
    raise ValueError("its answer is no list of flows")


def _is_owner(owner: Owner) -> bool:
    return all(type(text) is str for text in (owner.name, *owner.terms)) and all(map(is_ip, owner.addresses))


def _is_flow(flow: Counted) -> bool:
    return (
        [type(one) for one in flow] == [str, str, str, int, int, int, int, str]
        and (flow.client in (PROXY, MESH) or is_ip(flow.client))
        and is_ip(flow.server)
        and (not flow.last or (is_ip(flow.last) and (":" in flow.last) == (":" in flow.server)))
        and flow.protocol.isalnum()
        and 0 <= flow.port <= LAST_PORT
        and 0 <= flow.open <= flow.connections
    )


def _addresses(host: HostFacts) -> dict[str, bool]:
    """Each with whether it is on one of Docker's bridges."""
    listed = ((one, a) for one in host.interfaces.all for a in (*one.addresses, *one.addresses6))
    return {str(a).partition("/")[0]: one.is_dockers for one, a in listed}


def named(
    answers: Mapping[str, Answer],
    hosts: Mapping[str, HostFacts],
    ranges: Sequence[str],
    policy: Policy | None,
) -> tuple[tuple[Flow, ...], tuple[Flow, ...]]:
    """The flows that pass, and those that the policy dropped. Pure."""
    names = _Names(answers, hosts, ranges)
    reporters = {flow[:4]: host for host, its in answers.items() for flow in (*its.flows, *its.dropped)}

    def flows_of(counted: Iterable[Counted], *, witnessed: bool) -> Iterator[Flow]:
        for one in merged(counted):
            if flow := names.flow(one, reporters[one[:4]], witnessed=witnessed):
                yield flow.judged(policy) if policy else flow

    dropped = _highest(flows_of((one for its in answers.values() for one in its.dropped), witnessed=False))
    flows = flows_of((one for its in answers.values() for one in its.flows), witnessed=True)
    # Its sender still remembers a connection that the policy has cut.
    cut = {_identity(flow) for flow in dropped if flow.denial}
    passing = (flow for flow in flows if flow.connections and flow.hosts and _identity(flow) not in cut)
    return _highest(passing), dropped


class _Names:
    def __init__(self, answers: Mapping[str, Answer], hosts: Mapping[str, HostFacts], ranges: Sequence[str]):
        self._ranges = [ip_network(one) for one in ranges]
        self._owners = {
            address: (host, owner)
            for host, answer in answers.items()
            for owner in answer.owners
            for address in owner.addresses
        }
        self._hosts: dict[tuple[str, str], Party] = {}
        for name, host in hosts.items():
            for address, is_dockers in _addresses(host).items():
                is_inside = self._is_inside(address)
                by_name = (EGRESS,) * (address == host.advertised)
                party = Party(
                    HOST, name, address, by_name=(INGRESS, EGRESS) if is_inside or is_dockers else by_name
                )
                # The bridges of all hosts have the same addresses.
                self._hosts[name if is_dockers and not is_inside else "", address] = party

    def _is_inside(self, address: str) -> bool:
        parsed = ip_address(address)
        return any(parsed in whole for whole in self._ranges)

    def flow(self, counted: Counted, reporter: str, *, witnessed: bool) -> Flow | None:
        """None for one of a proof, and for a task's view of what a client sent to its service."""
        if any(end in self._owners and not self._owners[end][1].terms for end in counted[:2]):
            return None
        witnesses = counted.witnesses if witnessed else BY_CLIENT | BY_SERVER
        client = self._party(counted.client, counted.last, reporter, knows=bool(witnesses & BY_CLIENT))
        server = self._party(counted.server, counted.last, reporter, knows=bool(witnesses & BY_SERVER))
        return Flow(
            client, server, one_line(counted.protocol, 10), counted.port, counted.connections, counted.open
        )

    def _party(self, address: str, last: str, reporter: str, *, knows: bool) -> Party:
        if address in (PROXY, MESH):
            return Party(HIDDEN, address, "")
        if address in self._owners:
            host, owner = self._owners[address]
            name, terms = one_line(owner.name, 1000), frozenset(owner.terms)
            if owner.is_service:
                return Party(SERVICE, name, address, terms=terms)
            # A connection that a container does not know is one of its address's last owner.
            if knows or not owner.tracks or ":" in address:
                return Party(CONTAINER, name, address, host, terms)
        elif party := self._hosts.get((reporter, address)) or self._hosts.get(("", address)):
            return party
        if self._is_inside(address):
            return Party(UNKNOWN, address, address)
        return Party(OUTSIDE, _range(address, last) if last else address, address)


def _range(first: str, last: str) -> str:
    """The smallest that has both."""
    low = ip_address(first)
    length = max(low.max_prefixlen - (int(low) ^ int(ip_address(last))).bit_length(), 0)
    return str(ip_network((low, length), strict=False))


def _identity(flow: Flow) -> tuple[Any, ...]:
    """Also the order of flows. The address that stands for a range changes with its connections."""
    server, client = (
        (party.name, party.host, party.kind, "" if party.kind == OUTSIDE else party.address)
        for party in (flow.server, flow.client)
    )
    return server[:2], flow.protocol, flow.port, client, server, flow.denial or ()


def _highest(flows: Iterable[Flow]) -> tuple[Flow, ...]:
    found: dict[tuple[Any, ...], Flow] = {}
    for flow in flows:
        old = found.get(key := _identity(flow), flow)
        found[key] = replace(
            flow, connections=max(flow.connections, old.connections), open=max(flow.open, old.open)
        )
    return tuple(found[key] for key in sorted(found))
