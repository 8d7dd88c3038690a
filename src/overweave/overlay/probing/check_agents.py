"""Talks to the programs that answer requests on hosts: to one, or to `agent.check` on many hosts at once."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from overweave.agent.model.records import encode_json_word, load_json_text
from overweave.core.parallel import start_in_background
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Reader
from overweave.overlay.session import Session
from overweave.remote.agent import NO_PYTHON, AgentProgram

LIFE_SECONDS, ANSWER_SECONDS = 900, 120
MAX_OUTPUT_BYTES = 1 << 28
"""Bytes that are read from one host in all rounds."""
T = TypeVar("T")


def generate_sequence_base() -> int:
    """Return random high bits for TCP sequence numbers, by which several hosts recognize the SYNs of one
    run."""
    return (1 + secrets.randbelow(4094)) << 20


@dataclass
class _AgentReply:
    """A remote agent's reply to one request: the encoded answer, or why the request failed."""

    answer: str = ""
    failed: str = ""

    def read(self, words: list[str], /) -> None:
        """Store the answer or the failure reason from one line of the agent's output."""
        if words[0] == "answer":
            self.answer = "".join(words[1:])
        elif words[0] == "failed":
            self.failed = to_safe_line(" ".join(words[1:]), 200) or "it gave no reason"


class AgentClient:
    """A request-and-reply client for a helper program of `overweave.agent`, which it starts on one host.
    Raises `ConnectionProblem`."""

    def __init__(
        self, session: Session, host: Reader, program: str, *arguments: str, seconds: int = LIFE_SECONDS
    ) -> None:
        """Start the helper ``program`` on the host, with a lifetime of at most ``seconds``."""
        self._session, token = session, secrets.token_hex(8)
        self._program = AgentProgram(
            host, program, token, arguments, _AgentReply(), seconds=seconds, limit=MAX_OUTPUT_BYTES
        )

    def ask(self, name: str, *arguments: object) -> Any:
        """Call a method of the agent, and return its untrusted answer. Raises `ValueError` with the reason if
        there is no answer."""
        program, session = self._program, self._session
        program.report = report = _AgentReply()
        program.send_lines([encode_json_word([name, *arguments])])
        program.listen(
            lambda reply: bool(reply.answer or reply.failed), ANSWER_SECONDS, session.clock, session.cancel
        )
        if not report.answer:
            silence_reason = (
                "the agent has ended" if program.ended else f"no answer within {ANSWER_SECONDS} s"
            )
            raise ValueError(NO_PYTHON if program.no_python else report.failed or silence_reason)
        return load_json_text(report.answer)

    def close(self) -> None:
        self._program.close()


class CheckAgents:
    """The `agent.check` programs of all hosts, each started on first use. ``lost`` says for each host why its
    agent does not answer; such a host is not asked again."""

    def __init__(self, session: Session) -> None:
        self.lost: dict[str, str] = {}
        self._session, self._hosts = session, dict(session.hosts)
        self._agents: dict[str, AgentClient] = {}
        self._starting: dict[str, Callable[[], AgentClient]] = {}
        self._started = 0.0

    def start_early(self) -> None:
        """Start the agents in the background, so that they are ready for the first request."""
        self._started = self._session.clock.monotonic()
        self._starting = {
            name: start_in_background(partial(AgentClient, self._session, host, "check"))
            for name, host in self._hosts.items()
        }

    def _start_agent(self, host: str) -> AgentClient:
        """Return a host's early agent, or a new one if that has used up much of its lifetime."""
        if starting := self._starting.pop(host, None):
            if self._session.clock.monotonic() - self._started < LIFE_SECONDS / 2:
                return starting()
            starting().close()
        return AgentClient(self._session, self._hosts[host], "check")

    def ask(
        self, name: str, arguments: Mapping[str, Sequence[object]], read: Callable[[Any], T]
    ) -> dict[str, T]:
        """Call the method ``name`` of each host's probe agent (`agent.check.main.CheckRequestHandler`) with
        that host's arguments, and return the answers by host. ``read`` decodes an answer, and raises
        `ValueError` or `TypeError` for a wrong one. Raises `ConnectionProblem`."""
        answers: dict[str, T] = {}

        def ask_host(host: str) -> None:
            """Send the request to one host's agent, starting it if needed, and store the answer or why there
            is none."""
            if host not in self._agents:
                self._agents[host] = self._start_agent(host)
            try:
                answers[host] = read(self._agents[host].ask(name, *arguments[host]))
            except (ValueError, TypeError) as e:
                self.lost[host] = to_safe_line(e, 200)

        self._session.each([host for host in arguments if host not in self.lost], ask_host).all()
        return {host: answers[host] for host in arguments if host in answers}

    def close(self) -> None:
        for agent in self._agents.values():
            agent.close()
