"""Talks to `agent.check` on many hosts at once."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from overweave.agent.records import encode, parse
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.remote.agent import NO_PYTHON, Program

LIFE_SECONDS, ANSWER_SECONDS = 900, 120
LIMIT = 1 << 28
"""Bytes that are read from one host in all rounds."""
T = TypeVar("T")


@dataclass
class _Report:
    answer: str = ""
    failed: str = ""

    def read(self, words: list[str], /) -> None:
        if words[0] == "answer":
            self.answer = "".join(words[1:])
        elif words[0] == "failed":
            self.failed = one_line(" ".join(words[1:]), 200) or "it gave no reason"


class Agents:
    """``lost`` says for each host why its agent does not answer. It is not asked again."""

    def __init__(self, session: Session) -> None:
        self.lost: dict[str, str] = {}
        self._session, self._token = session, secrets.token_hex(8)
        self._hosts = dict(session.hosts)
        self._programs: dict[str, Program[_Report]] = {}

    def ask(
        self, name: str, arguments: Mapping[str, Sequence[object]], read: Callable[[Any], T]
    ) -> dict[str, T]:
        """Call a method of `agent.check.Requests` with each host's arguments. ``read`` decodes an answer, and
        raises `ValueError` or `TypeError` for a wrong one. Raises `ConnectionProblem`."""
        answers: dict[str, T] = {}

        def one(host: str) -> None:
            try:
                answers[host] = read(parse(self._call(host, encode([name, *arguments[host]]))))
            except (ValueError, TypeError) as e:
                self.lost[host] = one_line(e, 200)

        self._session.each([host for host in arguments if host not in self.lost], one).all()
        return {host: answers[host] for host in arguments if host in answers}

    def _call(self, host: str, request: str) -> str:
        if host not in self._programs:
            self._programs[host] = Program(
                self._hosts[host], "check", self._token, (), _Report(), seconds=LIFE_SECONDS, limit=LIMIT
            )
        program, session = self._programs[host], self._session
        program.report = report = _Report()
        program.tell([request])
        program.listen(lambda it: bool(it.answer or it.failed), ANSWER_SECONDS, session.clock, session.cancel)
        if not report.answer:
            silent = "the agent has ended" if program.ended else f"no answer within {ANSWER_SECONDS} s"
            raise ValueError(NO_PYTHON if program.no_python else report.failed or silent)
        return report.answer

    def close(self) -> None:
        for program in self._programs.values():
            program.close()
