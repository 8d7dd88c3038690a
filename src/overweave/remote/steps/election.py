"""Recognizes the errors with which a swarm answers while its managers elect a leader."""

from __future__ import annotations

from overweave.core.errors import EngineError

ELECTION_SECONDS = 90.0
"""How long to wait for a new leader. Managers notice the loss after 10 to 20 s. After a partition, they
can take this long to connect to each other again."""
ELECTION_MESSAGE = "the swarm's managers don't answer: waiting for them to elect a leader"
ELECTION_ERRORS = (
    "does not have a leader",
    "no elected cluster leader",
    "lost leader status",
    "raft proposal dropped",
    "Manager is being prepared",
    # The request went to the former leader.
    "code = DeadlineExceeded",
    "code = Unavailable",
    "code = Canceled",
)


def is_election_error(error: EngineError) -> bool:
    """Return whether a request may have failed only because the swarm has no leader just now. The swarm may
    still carry such a request out."""
    # A joining engine says this if it can't reach the manager at all.
    if "connection error" in error.message:
        return False
    return any(words in error.message for words in ELECTION_ERRORS)
