"""How the proxies test their own settings, and when such a test has found a mistake for certain. Pure."""

from __future__ import annotations

import posixpath
import re
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence


class Checker(NamedTuple):
    """A proxy's own test of its settings.

    - ``launchers``: the programs with which a command starts the proxy.
    - ``option``: makes such a command test the settings. It replaces the ``verb``, if there is one.
    - ``usual_test``: tests the settings at their usual place.
    - ``complaint``: finds the lines of the output that name a mistake.
    """

    launchers: tuple[str, ...]
    option: str
    usual_test: tuple[str, ...]
    complaint: re.Pattern[str]
    verb: str = ""


def _make_nginx_checker(program: str) -> Checker:
    return Checker((program,), "-t", (program, "-t"), re.compile(r"\[emerg\] (?:\d+#\d+: )?(.*)"))


def _make_apache_checker(control: str) -> Checker:
    launchers = ("httpd", "httpd-foreground", "apachectl", "apache2", "apache2-foreground", "apache2ctl")
    complaint = re.compile(r"(?m)^(?:AH\d+: .*:\n.*|\w+: Syntax error on line.*)")
    return Checker(launchers, "-t", (control, "-t"), complaint)


NGINX_PROCESSES = ("nginx", "nginx-debug", "angie", "openresty", "openresty-debug")
CHECKERS = {
    **{name: _make_nginx_checker(name) for name in NGINX_PROCESSES},
    "haproxy": Checker(
        ("haproxy",),
        "-c",
        ("haproxy", "-c", "-f", "/usr/local/etc/haproxy/haproxy.cfg"),
        re.compile(r"(?m)^\[ALERT\].{0,40}?\) : (.*)"),
    ),
    "caddy": Checker(
        ("caddy",),
        "validate",
        ("caddy", "validate", "--config", "/etc/caddy/Caddyfile"),
        re.compile(r"(?m)^Error: .*"),
        "run",
    ),
    "httpd": _make_apache_checker("httpd"),
    "apache2": _make_apache_checker("apache2ctl"),
}
"""By the proxy's name among the `PROXY_PROCESSES`."""
SERVING_OPTIONS = ("--watch", "--environ", "--resume", "-w", "-e", "-r")
"""Caddy's test rejects these."""
UNKNOWN_NAME = re.compile(r"""(?:host not found in [a-z ]*"|could not resolve address ')([\w.-]+)""")
BAD_SYNTAX = re.compile(
    r"(?i)(unknown|unrecognized) (sub)?(directive|keyword)|invalid (command|number of arguments|parameter)"
    r"|unexpected|not terminated|not allowed here|was not closed|wrong argument count"
)
"""The mistakes that no further file or name can cure."""
FAILED_WRITE = re.compile(r"not writable|Read-only file system")
"""An entry point could not render a template into a mount, which then has older settings."""
CONFINEMENT = re.compile(r"(?i)read-only file|permission denied|not permitted|cannot a|no space|timed out")
"""What a test meets because it can't write, and has neither the proxy's addresses nor its privileges."""


class Probe(NamedTuple):
    """The ``entry_point`` and the ``command`` of a container that tests its settings. It ``is_like_start`` if
    the settings are prepared and found as at a start."""

    entry_point: Sequence[str]
    command: Sequence[str]
    is_like_start: bool


class Trial(NamedTuple):
    """The result of a `Probe`. It ``is_faithful`` if it also had all the files that a start will find."""

    has_passed: bool = False
    complaint: str = ""
    is_like_start: bool = False
    is_faithful: bool = False


def has_checker(program: str, command: Sequence[str]) -> bool:
    """Return whether a proxy that runs with this command can test its settings. BusyBox has an httpd, too."""
    return program in CHECKERS and (program != "httpd" or "foreground" in " ".join(command).lower())


def choose_probe(program: str, entry_point: Sequence[str], command: Sequence[str]) -> Probe:
    """Return the test for a container. A script that starts the proxy by itself is not run."""
    checker = CHECKERS[program]
    if words := _turn_into_test(checker, [*entry_point, *command]):
        return Probe(words[:1], words[1:], is_like_start=True)
    if words := _turn_into_test(checker, command):
        return Probe(entry_point, words, is_like_start=True)
    if _passes_options_on(entry_point, command) and not checker.verb:
        return Probe(entry_point, _add_option(command, checker.option), is_like_start=True)
    return Probe([checker.usual_test[0]], [*checker.usual_test[1:]], is_like_start=False)


def _passes_options_on(entry_point: Sequence[str], command: Sequence[str]) -> bool:
    """Return whether a command has only the proxy's options, before which an official image's script puts the
    program."""
    script = posixpath.basename(entry_point[-1]) if entry_point else ""
    return script == "docker-entrypoint.sh" and bool(command) and command[0].startswith("-")


def _add_option(words: Sequence[str], option: str) -> list[str]:
    """Return a command with a further option. HAProxy takes all words after `--` for files."""
    end = words.index("--") if "--" in words else len(words)
    return [*words[:end], option, *words[end:]]


def _turn_into_test(checker: Checker, words: Sequence[str]) -> list[str]:
    """Return the test that reads the same settings as a command; nothing if that does not start the proxy."""
    if not words or posixpath.basename(words[0]) not in checker.launchers:
        return []
    if not checker.verb:
        return _add_option(words, checker.option)
    rest = [word for word in words[2:] if word not in SERVING_OPTIONS]
    return [words[0], checker.option, *rest] if checker.verb in words[1:2] else []


def find_complaint(program: str, output: str) -> str:
    return "\n".join(dict.fromkeys(CHECKERS[program].complaint.findall(output)))


def may_come(name: str, project: str, coming: Collection[str]) -> bool:
    """Return whether a name may resolve once the services with the ``coming`` names run. Replicas and members
    add a number to these, and a network's name may follow."""
    known = "|".join(map(re.escape, coming))
    return bool(re.fullmatch(rf"(?i)({re.escape(project)}[-_])?({known})([-_]\d+)?(\..*)?", name))


def may_be_mistake(new: Trial) -> bool:
    """Return whether a test has failed for a reason that the test itself can't have caused."""
    if new.has_passed or not new.complaint or CONFINEMENT.search(new.complaint):
        return False
    return new.is_faithful or bool(BAD_SYNTAX.search(new.complaint))


def is_mistake(new: Trial, old: Trial) -> bool:
    """Return whether the new settings can't start, given the same test of those with which the proxy runs."""
    if not may_be_mistake(new):
        return False
    if not new.is_like_start:
        return old.has_passed and not old.is_like_start
    return old.has_passed or re.sub(r"\d+", "", old.complaint) != re.sub(r"\d+", "", new.complaint)
