"""Reads the options of the fake `docker`, and refuses those that it does not implement."""

from __future__ import annotations


def parse_options(words, known=""):
    """Return the values of each option by its first name, and the words after the options.

    ``known`` is written as in "--force|-f --time=|-t=", where = marks those that take a value.
    """
    names = {name.rstrip("="): entry.split("|")[0] for entry in known.split() for name in entry.split("|")}
    options, rest = {}, list(words)
    while rest and rest[0].startswith("-") and (word := rest.pop(0)) != "--":
        name, has_value, value = word.partition("=")
        if name not in names and name[1] != "-" and name[2:]:
            rest[:0] = (f"-{letter}" for letter in name[1:])
        elif name not in names:
            raise NotImplementedError(word)
        else:
            needs_value = names[name].endswith("=") and not has_value
            options.setdefault(names[name].strip("-="), []).append(rest.pop(0) if needs_value else value)
    return options, rest
