"""What ssh itself makes of its configuration for a host. `ssh -G` prints it, and connects to nobody.

So `Include`, `Match`, patterns, quotation marks and comments mean here what they mean to ssh.
"""

from __future__ import annotations

import getpass
import os
import re
import socket
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

from .errors import UsageError
from .grouping import grouped
from .printable import one_line

NOT_GIVEN, NO_PORT = "overweave-not-given", "65535"
DEFAULTS = f"""
Match all
  User {NOT_GIVEN}
  Port {NO_PORT}
  IdentityFile /{NOT_GIVEN}
  UserKnownHostsFile /{NOT_GIVEN}
"""
"""ssh takes the first value that it finds. These come last, and show what is left to the defaults."""
NO_FILES = ("none", "/dev/null", f"/{NOT_GIVEN}")
TOKEN, VARIABLE = re.compile("%(.)"), re.compile(r"\$\{([^}]*)\}")
FOR_SHELLS = re.compile(r"""^-|[\s'`"$\\;&<>|(){}]""")
"""New versions of ssh refuse these in a host's or user's name, which `Match exec` and ProxyCommands give to a
shell."""


def including(files: Sequence[Path]) -> str:
    """A configuration that consists of files."""
    # ssh would take a star in a path for a pattern.
    return "".join('Include "{}"\n'.format(re.sub(r'([*?\[\\"])', r"\\\1", str(path))) for path in files)


@cache
def ask_ssh(name: str, configuration: str, options: tuple[str, ...] = ()) -> Mapping[str, list[str]]:
    """The values of each keyword, in small letters. Raises `UsageError` if ssh refuses the configuration, and
    `FileNotFoundError` if there is no ssh."""
    refuse_for_shells(name)
    with tempfile.NamedTemporaryFile() as file:
        # ssh reads it twice for `Match final`. On macOS, /dev/stdin would be at its end the second time.
        file.write(f"{configuration}{DEFAULTS}".encode(errors="surrogateescape"))
        file.flush()
        asked = subprocess.run(
            ("ssh", "-G", "-T", "-F", file.name, *options, "--", name),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="surrogateescape",
            check=False,
        )
    if "jumphost loop" in asked.stderr:
        # With `Host *`, the configuration may send a jump host through itself.
        return ask_ssh(name, configuration, (*options, "-o", "ProxyJump=none"))
    if asked.returncode:
        reasons = [one_line(line, 300) for line in asked.stderr.splitlines() if line.strip()]
        reason = re.sub(rf"^{re.escape(file.name)}:? ", "", reasons[0]) if reasons else "it does not say why"
        # This is the same for all hosts, so it is reported once.
        raise UsageError(f"refuses its configuration: {reason}", host="ssh", hint="correct that line")
    lines = (line.partition(" ") for line in asked.stdout.splitlines())
    return grouped((keyword, value) for keyword, _, value in lines)


def refuse_for_shells(*names: str) -> None:
    """Raises `UsageError` for the name of a host or user that a shell would take for more."""
    for name in names:
        if FOR_SHELLS.search(name):
            raise UsageError(
                f"{one_line(name, 100)!r} is no name of a host or user", hint="correct it in the inventory"
            )


def split_paths(line: str) -> list[str]:
    """ssh prints files of known_hosts side by side, and blanks in them without quotation marks."""
    return [path for path in re.split(r" (?=[/~]|none$)", line) if path not in NO_FILES]


def fill(text: str, name: str, settings: Mapping[str, str]) -> str:
    """Replace ssh's tokens (`man ssh_config`, TOKENS). Others stay as they are."""
    local = socket.gethostname()
    tokens = {
        "%": "%",
        "d": str(Path.home()),
        "h": settings.get("hostname", name),
        "i": str(os.getuid()),
        "k": settings.get("hostkeyalias", name),
        "L": local.partition(".")[0],
        "l": local,
        "n": name,
        "p": settings.get("port", "22"),
        "r": settings.get("user", ""),
        "u": getpass.getuser(),
    }
    return TOKEN.sub(lambda token: tokens.get(token[1], token[0]), text)


def fill_path(text: str, name: str, settings: Mapping[str, str]) -> str:
    """Replace ssh's tokens and the variables of the environment in a path, but not a ~ at its beginning."""
    return fill(VARIABLE.sub(lambda found: os.environ.get(found[1], found[0]), text), name, settings)
