"""Looks, in each of the monitor's rounds, for clients that keep calling an address which no container has."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from overweave.agent.check.call_verdicts import (
    STUCK,
    CallJudge,
    describe_cure,
    describe_destination,
    has_successor,
    select_vacant_calls,
)
from overweave.agent.check.calls import CallReader
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.records import VACANT_CALL, Call, Result

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from overweave.agent.check.survey import Survey

CONTAINERS_PER_ROUND = 3
"""So many containers are read in a round, beside those whose calls are under suspicion."""
KEEP_SECONDS = 120
NEVER_LISTED = float("-inf"), Listing()


class CallWatch:
    """Follows the unanswered calls of a host's containers from round to round.

    A round has the containers of only a few hosts. So while there are calls, it keeps each host's last list.
    """

    def __init__(self) -> None:
        self._reader, self._judge = CallReader(), CallJudge()
        self._watched: list[Call] = []
        self._listings: dict[str, tuple[float, Listing]] = {}
        self._needed_until = 0.0

    def find_stuck_clients(
        self, survey: Survey, others: Mapping[str, Listing], other_hosts: Collection[str]
    ) -> list[Result]:
        """Return a failure for each stuck call. ``others`` has this round's lists of some ``other_hosts``."""
        now = time.monotonic()
        calls = self._reader.read(survey, len(other_hosts) + 1, self._watched, CONTAINERS_PER_ROUND)
        self._listings.update({host: (now, listing) for host, listing in others.items()})
        known = [(now, survey.listing), *(self._listings.get(host, NEVER_LISTED) for host in other_hosts)]
        endpoints = [endpoint for _, listing in known for endpoint in listing.endpoints] if calls else []
        taken = {*survey.addresses, *(address for e in endpoints for address in (e.address, e.address6))}
        vacant = select_vacant_calls(calls, taken)
        # A probe in vain takes its whole timeout, so none is sent for a call that can't be a failure.
        self._watched = self._reader.drop_answered([c for c in vacant if has_successor(c, endpoints)], survey)
        if vacant:
            self._needed_until = now + KEEP_SECONDS
        elif now > self._needed_until:
            self._listings.clear()
        verdicts = self._judge.judge(self._watched, endpoints, now, min(when for when, _ in known))
        return [_describe_failure(call) for call, verdict in verdicts.items() if verdict == STUCK]


def _describe_failure(call: Call) -> Result:
    return Result(
        VACANT_CALL,
        network=call.network,
        source_host=call.host,
        source=call.client,
        source_id=call.client_id,
        target=call.target,
        target_id=call.target,
        problem=f"it keeps calling {describe_destination(call)}; {describe_cure(call)}",
    )
