"""What ssh itself makes of its configuration for a host. `ssh -G` prints it, and connects to nobody.

So `Include`, `Match`, patterns, quotation marks and comments mean here what they mean to ssh.
"""

from __future__ import annotations

import getpass
import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

from .errors import UsageError
from .grouping import group_by_key
from .printable import to_safe_line

NOT_GIVEN, NO_PORT = "overweave-not-given", "65535"
SENTINEL_CONFIG = f"""
Match all
  User {NOT_GIVEN}
  Port {NO_PORT}
  IdentityFile /{NOT_GIVEN}
  UserKnownHostsFile /{NOT_GIVEN}
"""
"""ssh takes the first value that it finds. These come last, and show what is left to the defaults."""
NO_FILES = ("none", "/dev/null", f"/{NOT_GIVEN}")
TOKEN, VARIABLE = re.compile("%(.)"), re.compile(r"\$\{([^}]*)\}")
SHELL_UNSAFE_PATTERN = re.compile(r"""^-|[\s'`"$\\;&<>|(){}]""")
"""New versions of ssh refuse these in a host's or user's name, which `Match exec` and ProxyCommands give to a
shell."""


def build_include_config(files: Sequence[Path]) -> str:
    """Return an ssh configuration that includes the files."""
    # ssh would take a star in a path for a pattern.
    return "".join('Include "{}"\n'.format(re.sub(r'([*?\[\\"])', r"\\\1", str(path))) for path in files)


@cache
def resolve_ssh_config(
    name: str, configuration: str, options: tuple[str, ...] = ()
) -> Mapping[str, list[str]]:
    """Return the settings that `ssh -G` prints for the host ``name``, by lower-case keyword.

    ``configuration`` is the text of an ssh config file, and ``options`` are extra arguments for ssh.
    Raises `UsageError` if ssh is missing, or refuses the configuration.
    """
    refuse_shell_unsafe_names(name)
    if not shutil.which("ssh"):
        raise UsageError(
            "is not installed, and only it can read its configuration",
            host="ssh",
            hint="install OpenSSH's client: openssh-client with apt, openssh-clients with dnf",
        )
    with tempfile.NamedTemporaryFile() as file:
        # ssh reads it twice for `Match final`. On macOS, /dev/stdin would be at its end the second time.
        file.write(f"{configuration}{SENTINEL_CONFIG}".encode(errors="surrogateescape"))
        file.flush()
        process = subprocess.run(
            ("ssh", "-G", "-T", "-F", file.name, *options, "--", name),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="surrogateescape",
            check=False,
        )
    if "jumphost loop" in process.stderr:
        # With `Host *`, the configuration may send a jump host through itself.
        return resolve_ssh_config(name, configuration, (*options, "-o", "ProxyJump=none"))
    if process.returncode:
        reasons = [to_safe_line(line, 300) for line in process.stderr.splitlines() if line.strip()]
        reason = re.sub(rf"^{re.escape(file.name)}:? ", "", reasons[0]) if reasons else "it does not say why"
        # This is the same for all hosts, so it is reported once.
        raise UsageError(f"refuses its configuration: {reason}", host="ssh", hint="correct that line")
    lines = (line.partition(" ") for line in process.stdout.splitlines())
    return group_by_key((keyword, value) for keyword, _, value in lines)


def refuse_shell_unsafe_names(*names: str) -> None:
    """Reject, with `UsageError`, a host or user name that a shell would interpret."""
    for name in names:
        if SHELL_UNSAFE_PATTERN.search(name):
            raise UsageError(
                f"{to_safe_line(name, 100)!r} is no name of a host or user",
                hint="correct it in the inventory",
            )


def split_known_hosts_paths(line: str) -> list[str]:
    """Split ssh's list of known_hosts files. ssh prints them side by side, and does not quote spaces in
    them."""
    return [path for path in re.split(r" (?=[/~]|none$)", line) if path not in NO_FILES]


def expand_ssh_tokens(text: str, name: str, settings: Mapping[str, str]) -> str:
    """Expand tokens such as %h and %p (`man ssh_config`, TOKENS) for the host ``name`` with its ssh
    ``settings``. Unsupported tokens stay unchanged."""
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


def expand_ssh_path(text: str, name: str, settings: Mapping[str, str]) -> str:
    """Expand environment variables and tokens such as %h in a path, for the host ``name`` with its ssh
    ``settings``. A leading ~ stays unchanged."""
    return expand_ssh_tokens(
        VARIABLE.sub(lambda found: os.environ.get(found[1], found[0]), text), name, settings
    )
