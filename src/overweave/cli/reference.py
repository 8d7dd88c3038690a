"""All tasks and their options as a page: `python -m overweave.cli.reference > docs/reference/tasks.md`."""

from __future__ import annotations

import inspect
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

from invoke.collection import Collection
from invoke.parser.argument import Argument

from .called_as import FAB
from .collection import collect
from .executor import MACHINES, OUTPUT, SHORT

HEAD = """\
# Tasks

`overweave --help TASK` describes a task in full. `overweave --help` lists the global options, such as
`-H HOSTS`, `-i KEY` and `-S SSH_CONFIG`. For completion in bash or zsh (after `compinit`), and in fish:

    eval "$(overweave --print-completion-script bash)"
    overweave --print-completion-script fish | source

## Shared options

Every task has these:
"""
SHARED_FROM = 3
"""An option is explained only once if this many tasks describe it in the same words."""
UNLISTED = ("--inventory STR", "--accept-new-host-keys")
"""Nearly every task has these, so they are not listed with each."""

Option = tuple[str, str]
"""How it is typed, and its help."""


def page(tasks: Collection) -> str:
    """Markdown, with tasks by name."""
    return FAB.sub("overweave", "\n".join(_page_lines(tasks))) + "\n"


def _page_lines(tasks: Collection) -> Iterator[str]:
    options = {
        str(context.name): [
            (_typed(arg), arg.help or "")
            for arg in context.args.values()
            if arg.names[0] not in OUTPUT | MACHINES
        ]
        for context in tasks.to_contexts()
    }
    shared = _shared(option for its in options.values() for option in its)
    yield HEAD
    for name, words in OUTPUT.items():
        typed = ", ".join([f"--{name}", *(f"-{letter}" for letter in SHORT.get(name, ()))])
        yield from _items([(typed, words)])
    yield "\nMost tasks have these:\n"
    yield from _items((typed, shared[typed]) for typed in UNLISTED)
    yield from _items((f"--{name}", words) for name, words in MACHINES.items())
    yield "\nA task has these if it lists them:\n"
    yield from _items(option for option in sorted(shared.items()) if option[0] not in UNLISTED)
    for name in sorted(options, key=lambda name: (name.count("."), name)):
        yield from _task(name, inspect.getdoc(tasks[name]) or "", options[name], shared)


def _shared(options: Iterable[Option]) -> dict[str, str]:
    """The usual help of each option that several tasks have."""
    shared: dict[str, str] = {}
    for (typed, words), count in Counter(options).most_common():
        if count >= SHARED_FROM and typed.startswith("--"):
            shared.setdefault(typed, words)
    return shared


def _task(name: str, doc: str, options: list[Option], shared: dict[str, str]) -> Iterator[str]:
    summary, *more = doc.splitlines()
    own = [(typed, words) for typed, words in options if shared.get(typed) != words]
    listed = [
        typed.split()[0] for typed, words in options if (typed, words) not in own and typed not in UNLISTED
    ]
    yield f"\n## {name}\n\n{summary}\n"
    yield from (f"    {line.removeprefix('Example: ')}" for line in more if line.startswith("Example: "))
    if own or listed:
        yield ""
    yield from _items(own)
    if listed:
        yield f"- {', '.join(f'`{option}`' for option in listed)}"


def _items(options: Iterable[Option]) -> Iterator[str]:
    return (f"- `{typed}`: {words}" for typed, words in options)


def _typed(arg: Argument) -> str:
    name = arg.names[0]
    if arg.positional:
        return name.upper()
    return f"--{name} {arg.kind.__name__.upper()}" if arg.takes_value else f"--{name}"


if __name__ == "__main__":
    print(page(collect(Path.cwd())), end="")
