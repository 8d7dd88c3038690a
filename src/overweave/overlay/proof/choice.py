"""Which checks a proof makes, chosen by name. Pure."""

from __future__ import annotations

import re

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen

from .matrix import CHECKS, UNDERLAY

ISOLATION, CLEAR = "isolation", "clear"
NAMES = (*CHECKS, *(f"underlay.{check}" for check in UNDERLAY), ISOLATION, CLEAR)
"""All checks, as ``--check`` and ``--exclude`` know them."""
PACKETS = {"icmp", "udp", "connect", "tcp", "mtu"}
TIMEOUT = 3.0


@frozen
class Choice:
    """``names`` are the checks, out of `NAMES`. ``timeout`` is how many seconds one check waits for an
    answer. ``repeat`` is the number of proofs, which must all be green. ``fresh``: between new containers."""

    names: tuple[str, ...] = NAMES
    timeout: float = TIMEOUT
    repeat: int = 1
    fresh: bool = False

    @property
    def overlay(self) -> tuple[str, ...]:
        return tuple(check for check in CHECKS if check in self.names)

    @property
    def underlay(self) -> tuple[str, ...]:
        return tuple(check for check in UNDERLAY if f"underlay.{check}" in self.names)

    @property
    def isolation(self) -> bool:
        return ISOLATION in self.names

    @property
    def clear(self) -> bool:
        """Whether to look for packets in clear, if the overlay is said to be encrypted."""
        return CLEAR in self.names and not PACKETS.isdisjoint(self.names)

    @property
    def whole(self) -> bool:
        """Whether a green proof covers the network: no check of the overlay was left out."""
        return self.overlay == CHECKS and self.clear


OVERLAY_ONLY = Choice(names=(*CHECKS, CLEAR))
"""After a deployment, whose preflight has just measured the underlay."""


def choose(
    check: str = "", exclude: str = "", *, timeout: float = TIMEOUT, repeat: int = 1, fresh: bool = False
) -> Choice:
    """``check`` and ``exclude`` are regular expressions that match anywhere in a name.

    Raises `UsageError` for an invalid expression or number, and if no check of the overlay is left.
    """
    wanted = _pattern("--check", check)
    unwanted = _pattern("--exclude", exclude or r"(?!)")
    names = tuple(name for name in NAMES if wanted.search(name) and not unwanted.search(name))
    if ("vxlan" in names or names == (CLEAR,)) and not PACKETS & set(names):
        # These checks need packets in flight, so another check has to send some.
        names = tuple(name for name in NAMES if name in names or name == "icmp")
    if not any(name in CHECKS for name in names):
        raise UsageError(
            "--check and --exclude leave no check of the overlay", hint=f"checks: {', '.join(NAMES)}"
        )
    if not 0.1 <= timeout <= 60:
        raise UsageError(f"--timeout {timeout:g} is not between 0.1 and 60 s", hint="as in --timeout 3")
    if not 1 <= repeat <= 1000:
        raise UsageError(f"--repeat {repeat} is not between 1 and 1000", hint="as in --repeat 5")
    return Choice(names, timeout, repeat, fresh)


def _pattern(option: str, text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except (re.error, OverflowError, RecursionError) as e:
        raise UsageError(
            f"{option} {text}: not a regular expression: {e}", hint="as in --check 'dns|icmp'"
        ) from e
