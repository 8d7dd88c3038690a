"""The result of a probe."""

from __future__ import annotations

from overweave.core.frozen import frozen


@frozen
class Verdict:
    """The result of one connectivity check from one host to another.

    - ``detail``: what was measured or, if the check failed, what went wrong.
    - ``milliseconds``: the round-trip time; None if the check did not measure it.
    - ``loss``: the share of lost packets, from 0 to 1; None if the check did not measure it.
    """

    ok: bool
    detail: str
    milliseconds: float | None = None
    loss: float | None = None
