"""A measurement that a round is to make, and whom it concerns."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.records import Endpoint, Published, Result

if TYPE_CHECKING:
    from .measurements import Measurement


class PlannedMeasurement(NamedTuple):
    """A connectivity measurement that a round of probes will run.

    - ``subject``: the partly filled result, which the measurement's outcome completes.
    - ``young``: whether a container involved has just started.
    """

    subject: Result
    measurement: Measurement
    young: bool


def start_result_from(kind: str, source: Endpoint) -> Result:
    """Return a new measurement result with only its kind and its source container filled in."""
    return Result(kind, source_host=source.host, source=source.container, source_id=source.id)


def add_result_target(subject: Result, target: Endpoint | Published) -> Result:
    """Return a copy of a partial result with its target filled in."""
    return subject._replace(target_host=target.host, target=target.container, target_id=target.id)
