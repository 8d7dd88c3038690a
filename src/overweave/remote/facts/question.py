"""A question to a host: its queries, and the parser of their results."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from overweave.core.command import Query, Result
from overweave.core.protocols import Reader

T = TypeVar("T")


@dataclass(frozen=True, eq=False)
class Question(Generic[T]):
    """``parse`` gets one result for each query, in the same order."""

    queries: tuple[Query, ...]
    parse: Callable[[Sequence[Result]], T]


def asks(*queries: Query) -> Callable[[Callable[..., T]], Question[T]]:
    """Make a question of a parser that has a parameter for the result of each query."""
    return lambda parse: Question(queries, lambda results: parse(*results))


def output_of(query: Query) -> Question[str]:
    return Question((query,), lambda results: results[0].stdout)


def success_of(query: Query) -> Question[bool]:
    return Question((query,), lambda results: results[0].ok)


class Answers:
    """``answers[question]`` is the parsed answer. Getting it raises the errors of the question's parser."""

    def __init__(self, results: Mapping[Question[Any], Sequence[Result]]) -> None:
        self._results = results

    def __getitem__(self, question: Question[T]) -> T:
        return question.parse(self._results[question])


def ask_all(reader: Reader, *questions: Question[Any]) -> Answers:
    """Ask all questions in one round trip."""
    results = iter(reader.ask(*(query for question in questions for query in question.queries)))
    return Answers({question: [next(results) for _ in question.queries] for question in questions})
