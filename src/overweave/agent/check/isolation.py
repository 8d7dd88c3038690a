"""Proves that the fleet's networks are isolated from each other.

Only a host that routes between its bridges could connect two networks, so each host probes between its own
anchors. It watches for a probe's arrival, because an answer could also come from a firewall or from a machine
outside.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.agent.model.records import ISOLATED, Endpoint
from overweave.agent.probe.sender import Probe

from .measurements import DISCARD_PORT, MeasurementOutcome
from .planned import PlannedMeasurement, add_result_target, start_result_from

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from .measurements import Measurement
    from .survey import SurveyedContainer

MAX_PAIRS = 3000
"""Enough for all pairs of 55 networks. With more, each network is still a source and a target."""


def plan_isolation_probes(
    containers: Iterable[SurveyedContainer], turn: int | None, failing: Iterable[tuple[str, ...]]
) -> Iterator[PlannedMeasurement]:
    """Plan a probe from the anchor of each network to those of the other networks.

    A monitor passes the number of its round as ``turn``. Each anchor then probes one other, and those for
    which ``failing`` has a key.
    """
    single = (container.endpoints[0] for container in containers if len(container.endpoints) == 1)
    anchors = list({e.network_id: e for e in single if e.container.startswith(ANCHOR_PREFIX)}.values())
    breached = {key[1:3] for key in failing}

    def is_due(step: int, source: Endpoint, target: Endpoint) -> bool:
        if turn is None or (source.id, target.id) in breached:
            return True
        # Only a routed network, whose id is its range, has an interface on the host. No rule can open a way
        # into an overlay, and probes for one would keep leaving by the default route.
        return "/" in target.network_id and step == 1 + turn % (len(anchors) - 1)

    pairs = (
        (source, anchors[index - step])
        for step in range(1, len(anchors))
        for index, source in enumerate(anchors)
        if is_due(step, source, anchors[index - step])
    )
    for source, target in islice(pairs, MAX_PAIRS):
        subject = add_result_target(start_result_from(ISOLATED, source), target)
        yield PlannedMeasurement(subject, _measure_isolation(source, target), False)


def _measure_isolation(source: Endpoint, target: Endpoint) -> Measurement:
    addresses = (target.address, target.address6) if source.address6 else (target.address,)
    answers = yield [
        Probe(source.namespace, address, DISCARD_PORT, watch=(target.namespace,))
        for address in filter(None, addresses)
    ]
    if any(target.namespace in answer.arrived for answer in answers):
        return MeasurementOutcome(ISOLATED, f"network {source.network} reaches network {target.network}")
    return MeasurementOutcome(ISOLATED)
