"""The path of a packet for ``--json``."""

from __future__ import annotations

from overweave.networks.trace.find_container import Alias
from overweave.networks.trace.model import Calls, Forbidden, Hop, Trace, TracedPath
from overweave.networks.trace.port import PortCheck

from . import data
from .serialise import Data, keys, plain, report
from .trace_port import port_words
from .trace_text import verdict


def trace(result: Trace) -> Data:
    """``broken`` is the first broken hop, null if there is none."""
    names = (
        "ok arrives verdict from to network driver captured stopped there back cause broken calls alias port"
    )
    cause = result.cause and data.finding(result.cause)
    return report(
        "trace",
        result,
        names,
        verdict=verdict(result),
        cause=cause,
        notes=result.notes,
        policy=result.forbidden,
    )


@plain.register
def _alias(alias: Alias) -> Data:
    return keys(alias, "name ok backends resolved")


@plain.register
def _port(check: PortCheck) -> Data:
    names = "address ok arrives listens bound other_ports"
    return keys(check.port, "number protocol") | keys(check, names, detail=port_words(check))


@plain.register
def _forbidden(one: Forbidden) -> Data:
    return keys(one, "from to packet dropped direction rules allowed")


@plain.register
def _calls(calls: Calls) -> Data:
    return keys(calls, "address port ok detail seen_as", ok=calls.verdict.ok, detail=calls.verdict.detail)


@plain.register
def _path(path: TracedPath) -> Data:
    return keys(path, "from to address arrives echo hops")


@plain.register
def _hop(hop: Hop) -> Data:
    names = "kind host namespace path name what shows mtu ok problems seen"
    return keys(hop, names, host=hop.space.host, namespace=hop.space.name, path=hop.space.path)
