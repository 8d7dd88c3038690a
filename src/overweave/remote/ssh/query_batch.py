"""Combines several queries into one script, which takes one round trip, and splits its output again. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from secrets import token_hex

from overweave.core.command import REDACTED, Command, CommandResult, Query


class QueryBatch:
    """Several queries combined into one shell command. A random line separates their outputs."""

    def __init__(self, queries: Sequence[Query]) -> None:
        self._queries = queries
        self._mark = mark = token_hex(16)
        end = f"end_of_query() {{ printf '\\n{mark} %d\\n' $?; echo '{mark}' >&2; }}"
        shared = dict.fromkeys(f"{query.shared} </dev/null" for query in queries if query.shared)
        asked = (f"{_render_query_line(query)} </dev/null; end_of_query" for query in queries)
        self.command = Command(("sh", "-c", "\n".join((*shared, end, *asked))))
        self.shown = "\n".join(query.to_shell_line() for query in queries)
        """A record shows this instead of the script."""

    @property
    def has_private_query(self) -> bool:
        """Whether the output of any query must be kept out of logs and errors."""
        return any(query.private for query in self._queries)

    def split_results(self, combined: CommandResult) -> list[CommandResult]:
        """Split the combined output into the result of each query, up to the first that has none."""
        results: list[CommandResult] = []
        stdout, stderr = combined.stdout, combined.stderr
        for query in self._queries:
            out, mark, stdout = stdout.partition(f"\n{self._mark} ")
            err, _, stderr = stderr.partition(f"{self._mark}\n")
            status, _, stdout = stdout.partition("\n")
            if not mark or not status.isdecimal():
                break
            results.append(CommandResult(query, int(status), out, err))
        return results

    def format_for_log(self, combined: CommandResult) -> str:
        """Return the combined output for the log, without the random separators and with the output of
        private queries redacted."""
        pieces = combined.stdout.split(f"\n{self._mark} ")
        for number, query in enumerate(self._queries[: len(pieces)]):
            if query.private:
                status, end, output = pieces[number].partition("\n") if number else ("", "", pieces[0])
                pieces[number] = f"{status}{end}{REDACTED}" if output else pieces[number]
        redacted = CommandResult(
            combined.command, combined.status, f"\n{self._mark} ".join(pieces), combined.stderr
        ).output
        return redacted.replace(f"{self._mark}\n", "").replace(self._mark, "exit code")


def _render_query_line(query: Query) -> str:
    """Return the shell line that runs one query of a batch.

    An ``sh -c`` script becomes a subshell, which is faster: inspecting a host takes seventy queries, and
    starting programs is most of their cost.
    """
    match query.words:
        case ("sh", "-c", text, "sh", *arguments):
            line = f"({Command(('set', '--', *arguments)).to_shell_line()}; {text}\n)"
        case _:
            line = query.to_shell_line()
    return f"{Command(('test', '!', '-e', query.needs)).to_shell_line()} || {line}" if query.needs else line
