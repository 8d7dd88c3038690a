"""`overweave forward` for ``--json``. Pure."""

from __future__ import annotations

from overweave.cli.report.serialise import JsonObject, build_json_report
from overweave.traffic.forward.serve import PortForward


def forward_to_json(forward: PortForward) -> JsonObject:
    return build_json_report(
        "forward", forward, "address port network host container container_port replicas"
    )
