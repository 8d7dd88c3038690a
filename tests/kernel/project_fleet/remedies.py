"""Reads the remedies that a hint prints, and adds them to a command line."""

from __future__ import annotations

import itertools
import re
import shlex

REMEDY = re.compile(r"`(--[^`]+|overweave (?:up|rollback|drain|data --prune)[^`]*)`")
NOT_TYPED = re.compile(r"=HOST|--project|--from-step")
"""A hint with these needs a host from the operator, or is about another project or an earlier run."""
PRUNE = ["data", "--prune"]
MOUNT = ["(mount the disks)"]
WAIT = ["(wait for the host)"]
BY_HAND = {r"\bmount (its|the) disk": MOUNT, "name all hosts": WAIT}


def list_remedies(text):
    """Return the options and the commands that a text offers, as words."""
    words = (shlex.split(found) for found in REMEDY.findall(text) if not NOT_TYPED.search(text))
    return [found[1:] if found[0] == "overweave" else found for found in words]


def find_first_remedy(hint):
    """Return the words of a hint's first remedy, also of one by hand; None if the operator can't follow it,
    as with an edit of the Compose file."""
    line = hint.partition("\n")[0]
    steps = [step for pattern, step in BY_HAND.items() if re.search(pattern, line.partition("`--")[0])]
    return next(iter([*steps, *list_remedies(line)]), None)


def add_options(words, options):
    """Return a command line with more options. A --place for a service takes the place of its earlier one."""
    pairs = list(itertools.pairwise([*options, ""]))
    placed = {value.partition("=")[0].rpartition("/")[2] for option, value in pairs if option == "--place"}
    added = [f"{word}={value}" for word, value in pairs if word == "--place"]
    added += (word for before, word in itertools.pairwise(["", *options]) if "--place" not in (before, word))
    kept = (
        w for w in words if not (w.startswith("--place=") and w.split("=")[1].rpartition("/")[2] in placed)
    )
    return [*kept, *added]
