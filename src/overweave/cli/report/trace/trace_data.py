"""The path of a packet for ``--json``."""

from __future__ import annotations

from overweave.cli.report import data
from overweave.cli.report.serialise import JsonObject, build_json_report, pick_attributes, to_json_value
from overweave.traffic.trace.find_container import ResolvedAlias
from overweave.traffic.trace.model import ForbiddenPacket, Hop, ServiceCalls, Trace, TracedPath
from overweave.traffic.trace.port import PortCheck

from .trace_port import describe_port_check
from .trace_text import format_trace_verdict


def trace_to_json(result: Trace) -> JsonObject:
    """Return the JSON report of a trace. The key ``broken`` is the first broken hop, or null if there is
    none."""
    names = (
        "ok arrives verdict from to network driver captured stopped there back cause broken calls alias port"
    )
    cause = result.cause and data.finding_to_json(result.cause)
    return build_json_report(
        "trace",
        result,
        names,
        verdict=format_trace_verdict(result),
        cause=cause,
        notes=result.notes,
        policy=result.forbidden,
        translations=result.translations,
    )


@to_json_value.register
def _alias_to_json(alias: ResolvedAlias) -> JsonObject:
    return pick_attributes(alias, "name ok backends resolved")


@to_json_value.register
def _port_check_to_json(check: PortCheck) -> JsonObject:
    names = "address ok arrives listens bound other_ports"
    return pick_attributes(check.port, "number protocol") | pick_attributes(
        check, names, detail=describe_port_check(check)
    )


@to_json_value.register
def _forbidden_packet_to_json(forbidden: ForbiddenPacket) -> JsonObject:
    return pick_attributes(forbidden, "from to packet dropped direction rules allowed")


@to_json_value.register
def _service_calls_to_json(calls: ServiceCalls) -> JsonObject:
    return pick_attributes(
        calls, "address port ok detail seen_as", ok=calls.verdict.ok, detail=calls.verdict.detail
    )


@to_json_value.register
def _path_to_json(path: TracedPath) -> JsonObject:
    return pick_attributes(path, "from to address arrives echo hops")


@to_json_value.register
def _hop_to_json(hop: Hop) -> JsonObject:
    names = "kind host namespace path name what shows mtu ok problems seen"
    return pick_attributes(hop, names, host=hop.space.host, namespace=hop.space.name, path=hop.space.path)
