"""Talks to the programs that answer requests on hosts: to one, or to `agent.check` on many hosts at once."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, ClassVar, Concatenate, Generic, ParamSpec, Protocol, TypeVar

from overweave.agent.check.requests import CheckRequests
from overweave.agent.model.record_json import encode_json_word, load_json_text
from overweave.core.parallel import start_in_background
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Reader
from overweave.fleet.session import Session
from overweave.remote.agent import NO_PYTHON, AgentProgram

from .answers import decode_answer

LIFE_SECONDS, ANSWER_SECONDS = 900, 120
MAX_OUTPUT_BYTES = 1 << 28
"""Bytes that are read from one host in all rounds."""


class RequestHandler(Protocol):
    """A class of `overweave.agent` whose public methods are the requests of the program that it names."""

    PROGRAM: ClassVar[str]


P = ParamSpec("P")
Handler = TypeVar("Handler", bound=RequestHandler)
Argument = TypeVar("Argument")
Answer = TypeVar("Answer")


class NoAnswer(ValueError):
    """A program has failed a request, has ended, or is silent."""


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


class AgentClient(Generic[Handler]):
    """A request-and-reply client for a helper program of `overweave.agent`, which it starts on one host.
    Raises `ConnectionProblem`."""

    def __init__(
        self,
        session: Session,
        host: Reader,
        handler: type[Handler],
        *arguments: str,
        seconds: int = LIFE_SECONDS,
    ) -> None:
        """Start the handler's program on the host, with a lifetime of at most ``seconds``."""
        self._session, token = session, secrets.token_hex(8)
        self._program = AgentProgram(
            host, handler.PROGRAM, token, arguments, _AgentReply(), seconds=seconds, limit=MAX_OUTPUT_BYTES
        )

    def call(
        self, request: Callable[Concatenate[Handler, P], Answer], /, *values: P.args, **keywords: P.kwargs
    ) -> Answer:
        """Run a method of the handler on the host, and return its answer. Raises `NoAnswer` with the reason,
        and `ValueError` if the answer is not of the method's type."""
        program, session = self._program, self._session
        program.report = report = _AgentReply()
        program.send_lines([encode_json_word([request.__name__, values, keywords])])
        program.listen(
            lambda reply: bool(reply.answer or reply.failed), ANSWER_SECONDS, session.clock, session.cancel
        )
        if not report.answer:
            silence_reason = (
                "Overweave's program has ended" if program.ended else f"no answer within {ANSWER_SECONDS} s"
            )
            raise NoAnswer(NO_PYTHON if program.no_python else report.failed or silence_reason)
        return decode_answer(request, load_json_text(report.answer))

    def close(self) -> None:
        self._program.close()


class CheckAgents:
    """The `agent.check` programs of all hosts, each started on first use. ``lost`` says for each host why its
    agent does not answer; such a host is not asked again."""

    def __init__(self, session: Session) -> None:
        self.lost: dict[str, str] = {}
        self._session, self._hosts = session, dict(session.hosts)
        self._agents: dict[str, AgentClient[CheckRequests]] = {}
        self._starting: dict[str, Callable[[], AgentClient[CheckRequests]]] = {}
        self._started = 0.0

    def start_early(self) -> None:
        """Start the agents in the background, so that they are ready for the first request."""
        self._started = self._session.clock.monotonic()
        self._starting = {
            name: start_in_background(partial(self._start_program, name)) for name in self._hosts
        }

    def _start_program(self, host: str) -> AgentClient[CheckRequests]:
        # The class only names the program and its requests: no instance is made here.
        return AgentClient(self._session, self._hosts[host], CheckRequests)  # type: ignore[type-abstract]

    def _start_agent(self, host: str) -> AgentClient[CheckRequests]:
        """Return a host's early agent, or a new one if that has used up much of its lifetime."""
        if starting := self._starting.pop(host, None):
            if self._session.clock.monotonic() - self._started < LIFE_SECONDS / 2:
                return starting()
            starting().close()
        return self._start_program(host)

    def call(
        self,
        hosts: Iterable[str],
        request: Callable[Concatenate[CheckRequests, P], Answer],
        /,
        *values: P.args,
        **keywords: P.kwargs,
    ) -> dict[str, Answer]:
        """Send the same request to these hosts, and return the answers by host. Raises
        `ConnectionProblem`."""
        return self._collect_answers(
            list(hosts), lambda agent, host: agent.call(request, *values, **keywords)
        )

    def call_each(
        self,
        arguments: Mapping[str, Argument],
        request: Callable[Concatenate[CheckRequests, Argument, P], Answer],
        /,
        *values: P.args,
        **keywords: P.kwargs,
    ) -> dict[str, Answer]:
        """Like `call`, but each host gets a first argument of its own."""
        return self._collect_answers(
            list(arguments), lambda agent, host: agent.call(request, arguments[host], *values, **keywords)
        )

    def _collect_answers(
        self, hosts: Sequence[str], call: Callable[[AgentClient[CheckRequests], str], Answer]
    ) -> dict[str, Answer]:
        answers: dict[str, Answer] = {}

        def ask_host(host: str) -> None:
            """Send the request to one host's agent, starting it if needed, and store the answer or why there
            is none."""
            if host not in self._agents:
                self._agents[host] = self._start_agent(host)
            try:
                answers[host] = call(self._agents[host], host)
            except ValueError as e:
                self.lost[host] = to_safe_line(e, 200)

        self._session.each([host for host in hosts if host not in self.lost], ask_host).all()
        return {host: answers[host] for host in hosts if host in answers}

    def close(self) -> None:
        for agent in self._agents.values():
            agent.close()


if TYPE_CHECKING:
    from overweave.agent.monitor.watch import WatchRequestHandler

    def _misuse_requests(agents: CheckAgents, agent: AgentClient[CheckRequests]) -> None:
        """Prove that mypy rejects these calls: it reports an ignore that is not needed."""
        agents.call(["host"], "survey")  # type: ignore[arg-type]
        agents.call(["host"], CheckRequests.survey, 1)  # type: ignore[call-arg]
        agents.call_each({"host": [1]}, CheckRequests.resend)  # type: ignore[misc]
        agent.call(WatchRequestHandler.begin)  # type: ignore[arg-type]
        agent.call(CheckRequests.survey).ports  # type: ignore[attr-defined]  # noqa: B018
