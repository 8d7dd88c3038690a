"""A question to a host: its queries, and the parser of their results."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from overweave.core.command import CommandResult, Query
from overweave.core.protocols import Reader

T = TypeVar("T")


@dataclass(frozen=True, eq=False)
class Question(Generic[T]):
    """A batch of read-only commands for a host, with the parser that turns their results into a fact.

    ``parse`` gets one result for each query, in the same order.
    """

    queries: tuple[Query, ...]
    parse: Callable[[Sequence[CommandResult]], T]


def define_question(*queries: Query) -> Callable[[Callable[..., T]], Question[T]]:
    """Return a decorator that turns a parser into a `Question`. The parser has one parameter for the result
    of each query."""
    return lambda parse: Question(queries, lambda results: parse(*results))


def make_stdout_question(query: Query) -> Question[str]:
    """Return a `Question` whose answer is the standard output of ``query``."""
    return Question((query,), lambda results: results[0].stdout)


def make_success_question(query: Query) -> Question[bool]:
    """Return a `Question` whose answer is whether ``query`` succeeded."""
    return Question((query,), lambda results: results[0].ok)


def combine_questions(build: Callable[..., T], *questions: Question[Any]) -> Question[T]:
    """Return a `Question` whose answer is ``build`` called with the answers to ``questions``."""

    def parse(results: Sequence[CommandResult]) -> T:
        remaining = iter(results)
        return build(*(question.parse([next(remaining) for _ in question.queries]) for question in questions))

    return Question(tuple(query for question in questions for query in question.queries), parse)


class Answers:
    """The results of several questions to one host, parsed on access.

    ``answers[question]`` is the parsed answer. Getting it raises the errors of the question's parser.
    """

    def __init__(self, results: Mapping[Question[Any], Sequence[CommandResult]]) -> None:
        self._results = results

    def __getitem__(self, question: Question[T]) -> T:
        return question.parse(self._results[question])


def ask_all(reader: Reader, *questions: Question[Any]) -> Answers:
    """Run the read-only commands of all ``questions`` on one host in one round trip, and return their
    answers."""
    results = iter(reader.ask(*(query for question in questions for query in question.queries)))
    return Answers({question: [next(results) for _ in question.queries] for question in questions})
