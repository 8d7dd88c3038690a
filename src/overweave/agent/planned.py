"""A measurement that a round is to make, and whom it concerns."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from .records import Endpoint, Published, Result

if TYPE_CHECKING:
    from .measurements import Measurement


class Planned(NamedTuple):
    """Its outcome completes the ``subject``."""

    subject: Result
    measurement: Measurement
    young: bool


def subject_of(kind: str, source: Endpoint) -> Result:
    return Result(kind, source_host=source.host, source=source.container, source_id=source.id)


def aimed(subject: Result, target: Endpoint | Published) -> Result:
    return subject._replace(target_host=target.host, target=target.container, target_id=target.id)
