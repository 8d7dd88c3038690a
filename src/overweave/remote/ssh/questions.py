"""Combines several queries into one script, which takes one round trip, and splits its output again. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from secrets import token_hex

from overweave.core.command import REDACTED, Command, Query, Result


class Questions:
    """A random line separates the outputs of the queries."""

    def __init__(self, queries: Sequence[Query]) -> None:
        self._queries = queries
        self._mark = mark = token_hex(16)
        end = f"end_of_query() {{ printf '\\n{mark} %d\\n' $?; echo '{mark}' >&2; }}"
        shared = dict.fromkeys(f"{query.shared} </dev/null" for query in queries if query.shared)
        asked = (f"{_line(query)} </dev/null; end_of_query" for query in queries)
        self.command = Command(("sh", "-c", "\n".join((*shared, end, *asked))))
        self.shown = "\n".join(query.shell() for query in queries)
        """A record shows this instead of the script."""

    @property
    def private(self) -> bool:
        return any(query.private for query in self._queries)

    def answers(self, whole: Result) -> list[Result]:
        """The result of each query, up to the first that has none."""
        results: list[Result] = []
        stdout, stderr = whole.stdout, whole.stderr
        for query in self._queries:
            out, mark, stdout = stdout.partition(f"\n{self._mark} ")
            err, _, stderr = stderr.partition(f"{self._mark}\n")
            status, _, stdout = stdout.partition("\n")
            if not mark or not status.isdigit():
                break
            results.append(Result(query, int(status), out, err))
        return results

    def record(self, whole: Result) -> str:
        """The output for a record, without the marks and without private answers."""
        pieces = whole.stdout.split(f"\n{self._mark} ")
        for number, query in enumerate(self._queries[: len(pieces)]):
            if query.private:
                status, end, output = pieces[number].partition("\n") if number else ("", "", pieces[0])
                pieces[number] = f"{status}{end}{REDACTED}" if output else pieces[number]
        shown = Result(whole.command, whole.status, f"\n{self._mark} ".join(pieces), whole.stderr).output
        return shown.replace(f"{self._mark}\n", "").replace(self._mark, "exit code")


def _line(query: Query) -> str:
    """A host's facts take seventy queries, and starting programs is most of what it costs."""
    match query.words:
        case ("sh", "-c", text, "sh", *arguments):
            line = f"({Command(('set', '--', *arguments)).shell()}; {text}\n)"
        case _:
            line = query.shell()
    return f"{Command(('test', '!', '-e', query.needs)).shell()} || {line}" if query.needs else line
