"""Talks to the programs that answer requests on hosts: to one, or to `agent.check` on many hosts at once."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from overweave.agent.records import encode, parse
from overweave.core.printable import one_line
from overweave.core.protocols import Reader
from overweave.overlay.session import Session
from overweave.remote.agent import NO_PYTHON, Program

LIFE_SECONDS, ANSWER_SECONDS = 900, 120
LIMIT = 1 << 28
"""Bytes that are read from one host in all rounds."""
T = TypeVar("T")


def new_run() -> int:
    """The high bits of sequence numbers, by which several hosts know the SYNs of one."""
    return (1 + secrets.randbelow(4094)) << 20


@dataclass
class _Report:
    answer: str = ""
    failed: str = ""

    def read(self, words: list[str], /) -> None:
        if words[0] == "answer":
            self.answer = "".join(words[1:])
        elif words[0] == "failed":
            self.failed = one_line(" ".join(words[1:]), 200) or "it gave no reason"


class Agent:
    """A program of `overweave.agent` that answers as `agent.check` does. Raises `ConnectionProblem`."""

    def __init__(
        self, session: Session, host: Reader, program: str, *arguments: str, seconds: int = LIFE_SECONDS
    ) -> None:
        self._session, token = session, secrets.token_hex(8)
        self._program = Program(host, program, token, arguments, _Report(), seconds=seconds, limit=LIMIT)

    def ask(self, name: str, *arguments: object) -> Any:
        """The answer, which is not trusted. Raises `ValueError` with the reason if there is none."""
        program, session = self._program, self._session
        program.report = report = _Report()
        program.tell([encode([name, *arguments])])
        program.listen(lambda it: bool(it.answer or it.failed), ANSWER_SECONDS, session.clock, session.cancel)
        if not report.answer:
            silent = "the agent has ended" if program.ended else f"no answer within {ANSWER_SECONDS} s"
            raise ValueError(NO_PYTHON if program.no_python else report.failed or silent)
        return parse(report.answer)

    def close(self) -> None:
        self._program.close()


class Agents:
    """``lost`` says for each host why its agent does not answer. It is not asked again."""

    def __init__(self, session: Session) -> None:
        self.lost: dict[str, str] = {}
        self._session, self._hosts = session, dict(session.hosts)
        self._agents: dict[str, Agent] = {}

    def ask(
        self, name: str, arguments: Mapping[str, Sequence[object]], read: Callable[[Any], T]
    ) -> dict[str, T]:
        """Call a method of `agent.check.Requests` with each host's arguments. ``read`` decodes an answer, and
        raises `ValueError` or `TypeError` for a wrong one. Raises `ConnectionProblem`."""
        answers: dict[str, T] = {}

        def one(host: str) -> None:
            if host not in self._agents:
                self._agents[host] = Agent(self._session, self._hosts[host], "check")
            try:
                answers[host] = read(self._agents[host].ask(name, *arguments[host]))
            except (ValueError, TypeError) as e:
                self.lost[host] = one_line(e, 200)

        self._session.each([host for host in arguments if host not in self.lost], one).all()
        return {host: answers[host] for host in arguments if host in answers}

    def close(self) -> None:
        for agent in self._agents.values():
            agent.close()
