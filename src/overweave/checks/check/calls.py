"""Reports the clients that call an address which no container has."""

from __future__ import annotations

import shlex
from dataclasses import replace

from overweave.agent.check.call_verdicts import (
    CONFIRM_SECONDS,
    STUCK,
    UNDECIDED,
    UNSERVED,
    CallJudge,
    describe_cure,
    describe_destination,
    has_successor,
    select_vacant_calls,
)
from overweave.agent.check.requests import CheckRequests
from overweave.agent.model.records import VACANT_CALL, Call
from overweave.checks.probing.check_agents import CheckAgents
from overweave.checks.probing.check_probes import PAUSE_SECONDS, ProbeOutcome
from overweave.core.findings import Finding, error, note, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity
from overweave.fleet.session import Session

MAX_WATCH_SECONDS = CONFIRM_SECONDS + 2


def check_calls(session: Session, agents: CheckAgents, probed: ProbeOutcome) -> list[Finding]:
    """Watch the calls to vacant addresses until each has a verdict, and return the findings. Without such a
    call, no host is asked."""
    # A host that has not listed its containers may have the address.
    if session.not_asked or not probed.addresses.keys() >= set(session.wanted.names):
        return []
    calls = select_vacant_calls(probed.calls, frozenset().union(*probed.addresses.values()))
    judge, started = CallJudge(), session.clock.monotonic()
    verdicts: dict[Call, str] = {}
    while calls:
        session.progress("", Activity("watching calls to addresses that no container has"))
        by_host = group_by_key((call.host, call) for call in calls)
        answers = agents.call_each(by_host, CheckRequests.retry_calls)
        calls = [call._replace(host=host) for host, its in answers.items() for call in its]
        now = session.clock.monotonic()
        verdicts = judge.judge(calls, probed.endpoints, now, now)
        if UNDECIDED not in verdicts.values() or now - started > MAX_WATCH_SECONDS:
            break
        session.clock.pause(PAUSE_SECONDS)
    return [
        describe_call(call, verdict, is_served=has_successor(call, probed.endpoints))
        for call, verdict in verdicts.items()
    ]


def describe_call(call: Call, verdict: str, *, is_served: bool) -> Finding:
    """Return the finding for a call. ``is_served`` says that its server runs at another address."""
    destination, cure = describe_destination(call), describe_cure(call)
    if verdict == STUCK:
        found = error(VACANT_CALL, f"{call.client} keeps calling {destination}", fix=cure)
    elif verdict == UNSERVED:
        server = call.service or f"a server for port {call.port}"
        fix = f"start {server} on {call.network}, unless it is meant to be down"
        if call.is_left_by_member:
            fix = (
                f"a member has left that address. If {call.client} keeps a list of members, take it off that "
                f"list; otherwise `docker restart {shlex.quote(call.client)}` there"
            )
        found = warning(VACANT_CALL, f"{call.client} keeps calling {destination}", fix=fix)
    else:
        fix = f"if it still remembers that address: {cure}" if is_served else ""
        found = note(VACANT_CALL, f"{call.silence} s ago, {call.client} called {destination}", fix=fix)
    return replace(
        found,
        seen=to_safe_line(found.seen, 400),
        fix=to_safe_line(found.fix, 400),
        host=call.host,
        containers=(call.client,),
    )
