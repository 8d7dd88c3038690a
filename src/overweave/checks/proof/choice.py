"""Which checks a proof makes, chosen by name. Pure."""

from __future__ import annotations

import re

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen

from .matrix import OVERLAY_CHECKS, UNDERLAY_CHECKS

ISOLATION, CLEAR = "isolation", "clear"
ALL_CHECK_NAMES = (*OVERLAY_CHECKS, *(f"underlay.{check}" for check in UNDERLAY_CHECKS), ISOLATION, CLEAR)
"""All checks, as ``--check`` and ``--exclude`` know them."""
PACKET_SENDING_CHECKS = {"icmp", "udp", "connect", "tcp", "mtu"}
DEFAULT_CHECK_TIMEOUT = 3.0


@frozen
class Choice:
    """The options of a connectivity test: which checks run, and how.

    - ``names``: the checks to run, out of `ALL_CHECK_NAMES`.
    - ``timeout``: how many seconds one check waits for an answer.
    - ``repeat``: the number of runs, which must all pass.
    - ``fresh``: whether to test between newly created containers.
    """

    names: tuple[str, ...] = ALL_CHECK_NAMES
    timeout: float = DEFAULT_CHECK_TIMEOUT
    repeat: int = 1
    fresh: bool = False

    @property
    def overlay(self) -> tuple[str, ...]:
        """The selected checks between containers, in the order of reports."""
        return tuple(check for check in OVERLAY_CHECKS if check in self.names)

    @property
    def underlay(self) -> tuple[str, ...]:
        """The selected checks between hosts, without the prefix of their names."""
        return tuple(check for check in UNDERLAY_CHECKS if f"underlay.{check}" in self.names)

    @property
    def isolation(self) -> bool:
        """Whether the isolation check is selected."""
        return ISOLATION in self.names

    @property
    def clear(self) -> bool:
        """Whether to look for unencrypted packets, if the overlay is supposed to be encrypted."""
        return CLEAR in self.names and not PACKET_SENDING_CHECKS.isdisjoint(self.names)

    @property
    def whole(self) -> bool:
        """Whether all overlay checks and the cleartext check are selected, so that a pass validates the whole
        network."""
        return self.overlay == OVERLAY_CHECKS and self.clear


OVERLAY_ONLY = Choice(names=(*OVERLAY_CHECKS, CLEAR))
"""The selection for the proof after a deployment, whose preflight has just measured the underlay."""


def select_checks(
    check: str = "",
    exclude: str = "",
    *,
    timeout: float = DEFAULT_CHECK_TIMEOUT,
    repeat: int = 1,
    fresh: bool = False,
) -> Choice:
    """Build the connectivity test's options from the command line.

    ``check`` and ``exclude`` are regular expressions that match anywhere in a check's name. ``fresh`` tests
    between new containers. Raises `UsageError` for an invalid expression or number, and if no check of the
    overlay is left.
    """
    wanted = _compile_option_regex("--check", check)
    unwanted = _compile_option_regex("--exclude", exclude or r"(?!)")
    names = tuple(name for name in ALL_CHECK_NAMES if wanted.search(name) and not unwanted.search(name))
    if ("vxlan" in names or names == (CLEAR,)) and not PACKET_SENDING_CHECKS & set(names):
        # These checks need packets in flight, so another check has to send some.
        names = tuple(name for name in ALL_CHECK_NAMES if name in names or name == "icmp")
    if not any(name in OVERLAY_CHECKS for name in names):
        raise UsageError(
            "--check and --exclude leave no check of the overlay",
            hint=f"checks: {', '.join(ALL_CHECK_NAMES)}",
        )
    if not 0.1 <= timeout <= 60:
        raise UsageError(f"--timeout {timeout:g} is not between 0.1 and 60 s", hint="as in --timeout 3")
    if not 1 <= repeat <= 1000:
        raise UsageError(f"--repeat {repeat} is not between 1 and 1000", hint="as in --repeat 5")
    return Choice(names, timeout, repeat, fresh)


def _compile_option_regex(option: str, text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except (re.error, OverflowError, RecursionError) as e:
        raise UsageError(
            f"{option} {text}: not a regular expression: {e}", hint="as in --check 'dns|icmp'"
        ) from e
