"""Fake results for a fact's queries, matched by each query's text instead of its position."""

from __future__ import annotations

from overweave.core.command import CommandResult

FAILED_ANSWER = (1, "")


def answer_queries(queries, outputs):
    """Return a result for each query.

    ``outputs`` maps a substring of a query's text to its stdout, or to (status, stdout). Every substring must
    match exactly one query. Unmatched queries fail without output.
    """
    results, used = [], []
    for query in queries:
        matches = [substring for substring in outputs if substring in query.to_shell_line()]
        assert len(matches) <= 1, f"{matches} all fit {query.to_shell_line()}"
        used += matches
        answer = outputs[matches[0]] if matches else FAILED_ANSWER
        status, stdout = answer if isinstance(answer, tuple) else (0, answer)
        results.append(CommandResult(query, status, stdout, ""))
    assert sorted(used) == sorted(outputs), f"no query asks for {set(outputs) - set(used)}"
    return results
