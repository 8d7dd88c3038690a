"""Tests of the report of a traced packet path, as terminal text, JSON and SVG."""

from __future__ import annotations

import io
import json
import xml.etree.ElementTree as ET
from dataclasses import replace

import pytest
from tests.unit.traffic.trace.sides import (
    HOSTS_BY_ADDRESS,
    OVERLAY,
    mac,
    make_container,
    make_overlay_namespace,
    make_sandbox,
    make_side,
    make_trace_end,
    with_link,
)
from tests.unit.traffic.trace.test_build import (
    ECHO_LOST,
    ECHO_OK,
    ECHO_SMALL_ONLY,
    make_bridge_ends,
    make_overlay_with,
    make_sightings,
    make_trace,
)

from overweave.cli.report.terminal import SafeConsole
from overweave.cli.report.trace import trace_data, trace_svg, trace_text
from overweave.remote.facts.docker.containers import ContainerEndpoint
from overweave.remote.facts.net.namespaces import FdbEntry
from overweave.traffic.trace.build import (
    add_capture_results,
    add_echo_results,
    identify_shared_network,
    trace_path,
)
from overweave.traffic.trace.capture import Capture
from overweave.traffic.trace.common_network import find_shared_endpoints
from overweave.traffic.trace.echo import EchoCount, EchoResult
from overweave.traffic.trace.model import Trace, Translation
from overweave.traffic.trace.translations import mark_diverted_target

WRONG_VTEP_OVERLAY = make_overlay_with(1, forwarding=(FdbEntry(mac(2), "vxlan0", "10.0.0.3", True),))
BROKEN_TRACE = make_trace(ECHO_LOST, ECHO_LOST, first=make_side(1, overlay=WRONG_VTEP_OVERLAY))
SVG = "{http://www.w3.org/2000/svg}"


def render_trace_text(result, encoding="utf-8", width=80):
    file = io.TextIOWrapper(io.BytesIO(), encoding=encoding)
    SafeConsole(file=file, width=width).print(trace_text.render_trace(result))
    file.flush()
    return file.buffer.getvalue().decode(encoding)


def make_pathless_trace():
    ends = make_container(1), make_container(2, mode="host", endpoints=())
    return Trace("web on host1", "db on host2", stopped=find_shared_endpoints(*ends))


def test_translations_are_shown_by_their_target():
    idle = [Translation(f"10.0.1.{n}", "10.0.1.253", "shop", False, "db on host2") for n in (252, 254)]
    result = replace(make_trace(), translations=tuple(idle))
    line = "address  10.0.1.252, 10.0.1.254 are translated to 10.0.1.253, db on host2"
    assert line in render_trace_text(result).splitlines()
    assert line.removeprefix("address  ") in trace_svg.render_trace_svg(result)
    assert [t["address"] for t in trace_data.trace_to_json(result)["translations"]] == [
        t.address for t in idle
    ]


def test_detour_is_not_shown_as_part_of_an_update():
    result = replace(
        make_trace(), translations=(Translation("10.0.1.9", "10.0.1.8", "", True, "web on host2"),)
    )
    assert "is translated to 10.0.1.8, web on host2, while a replica fails" in render_trace_text(result)


@pytest.mark.parametrize("expires", [False, True])
def test_lasting_translation_of_the_target_itself_fails_although_pings_are_answered(expires):
    result = make_trace()
    diverted = Translation(result.there.address, "10.0.1.253", "shop", expires)
    result = mark_diverted_target(replace(result, translations=(diverted,)))
    assert result.ok == expires
    assert ("`overweave repair`" in render_trace_text(result)) != expires


def test_healthy_trace_shows_hops_return_path_and_verdict():
    lines = render_trace_text(make_trace()).splitlines()
    assert lines[:8] == [
        "web on host1 -> db on host2, network overweave (overlay)",
        "",
        "┌─── host1: sandbox of web ────────────────────────────────────────────────────┐",
        "│ ✓ container web                                                              │",
        "│ │   a process with a network namespace of its own, its sandbox               │",
        "│ │   id 111111111111  pid 101  endpoint e1e1e1e1e1e1                          │",
        "│ ✓ interface eth0                                                             │",
        "│ │   its interface: one end of a veth pair, a cable in software               │",
    ]
    assert "  │  the network between the hosts" in lines
    assert "✗" not in "".join(lines)
    back_index = next(n for n, line in enumerate(lines) if line.startswith("back"))
    assert lines[back_index : back_index + 3] == [
        "back     host2: db → eth0 → veth2 → br0 → vxlan0 → mac 02:42:0a:d3:00:01 ",
        "         → vtep 10.0.0.1 (host1) → eth0 → host1: eth0 → vxlan0 → br0 → veth2 ",
        "         → eth0 → web ",
    ]
    assert lines[back_index + 3].startswith(
        "ping     web on host1 -> db on host2: ok, 3 of 3 answered, 0.10 ms; "
    )
    assert lines[-1] == "verdict  the packet arrives in both directions"
    assert max(map(len, lines)) == 80


def test_broken_hop_is_marked_with_complete_fix_command():
    text = render_trace_text(BROKEN_TRACE, width=10_000)
    assert f"│ ✗ FDB entry {mac(2)}" in text
    assert text.count("✗") == 1
    assert "│ │   BROKEN: the entry points to 10.0.0.3 (host3), but db is on host2" in text
    assert (
        f"broken   host1, overlay 1-df8f31cc76: FDB entry {mac(2)}\n"
        "         the entry points to 10.0.0.3 (host3), but db is on host2 (10.0.0.2)\n"
        "fix      `nsenter --net=/var/run/docker/netns/1-df8f31cc76 bridge fdb replace "
        f"{mac(2)} dev vxlan0 dst 10.0.0.2 self permanent` on host1\n"
    ) in text
    assert text.endswith("verdict  the packet does not arrive: it breaks at the marked hop\n")


def test_return_path_fault_is_marked_on_return_path():
    text = render_trace_text(
        make_trace(ECHO_OK, ECHO_LOST, second=make_side(2, overlay=make_overlay_with(2, neighbours=()))),
        width=10_000,
    )
    assert "vxlan0 → ✗ mac missing → vtep 10.0.0.1 (host1)" in " ".join(text.split())
    assert "broken   host2, overlay 2-df8f31cc76: neighbour entry 10.211.0.1\n" in text
    assert text.endswith("db on host2 does not reach web on host1: it breaks at the marked hop\n")


def test_ascii_terminal_gets_ascii_diagram():
    seen = Capture(tuple(make_sightings(make_trace(), requests=8, replies=8)))
    text = render_trace_text(add_capture_results(make_trace(), seen, 4789), "ascii")
    assert "+--- host1: sandbox of web ------" in text
    assert "| + container web " in text
    assert "10.0.0.1 -> 10.0.0.2, VNI 256" in text
    assert "| X FDB entry" in render_trace_text(BROKEN_TRACE, "ascii")
    odd = with_link(make_sandbox(1), "eth0", name="eth\u00e9")
    assert " interface eth? " in render_trace_text(
        make_trace(first=make_side(1, sandboxes={"1" * 64: odd})), "ascii"
    )


@pytest.mark.parametrize("width", [40, 60, 80, 200])
def test_diagram_fits_terminal_and_never_exceeds_80_columns(width):
    picture = render_trace_text(BROKEN_TRACE, width=width).partition("\nback")[0].splitlines()[2:]
    assert max(map(len, picture)) == min(80, width)


@pytest.mark.parametrize(
    ("trace", "said"),
    [
        (make_trace(), "the packet arrives in both directions"),
        (
            make_trace(ECHO_LOST, ECHO_LOST),
            "the packet does not arrive, and no hop shows a fault; --capture shows where it is lost",
        ),
        (
            make_trace(ECHO_SMALL_ONLY, ECHO_OK),
            "small packets arrive and large ones are lost, and no hop shows a fault; --capture "
            "shows where it is lost",
        ),
        (
            make_trace(ECHO_LOST, ECHO_OK),
            "web on host1 does not reach db on host2, and no hop shows a fault; --capture "
            "shows where it is lost",
        ),
        (
            make_trace(first=make_side(1, overlay=WRONG_VTEP_OVERLAY)),
            "the packet arrives, but a hop on its path is misconfigured",
        ),
    ],
)
def test_verdict_sentence_describes_trace_outcome(trace, said):
    assert trace_text.format_trace_verdict(trace) == said


@pytest.mark.parametrize(
    ("echo", "said"),
    [
        (None, "not sent"),
        (
            EchoResult(EchoCount(0, 0), EchoCount(0, 0), 84, problem="neither perl nor ping is on the host"),
            "not sent: neither",
        ),
        (
            EchoResult(EchoCount(5, 0, None, "ENETUNREACH"), EchoCount(4, 0), 84),
            "DEAD: none of 5 answered; could not be sent (ENET",
        ),
        (
            EchoResult(
                EchoCount(3, 3, 0.2),
                EchoCount(4, 0, None, "EMSGSIZE"),
                1450,
                ("10.0.0.9 says: the packet is too large",),
            ),
            "3 of 3 answered, 0.20 ms; 1450 bytes with DF: LOST; could not be sent (EMSGSIZE); 10.0.0.9 says",
        ),
        (EchoResult(EchoCount(3, 3), EchoCount(1, 1), 1450), "ok, 3 of 3 answered; 1450 bytes with DF: ok"),
    ],
)
def test_ping_summary_describes_replies_and_send_errors(echo, said):
    assert trace_text.describe_echo(echo).startswith(said)


def test_trace_between_containers_without_shared_network_shows_reason_and_their_networks():
    assert render_trace_text(make_pathless_trace(), width=10_000) == (
        "web on host1 -> db on host2\n"
        "no path  db uses the network of host2 itself (--network host): it has no sandbox, no eth0 and no "
        "address of its own, and no network that it could share\n"
        "fix      reach it at an address of host2, at the port that it listens on; or run it again without "
        "--network host\n"
        "         web on host1: overweave (10.211.0.1)\n"
        "         db on host2: --network host\n"
    )


def test_trace_json_lists_hops_and_identifies_broken_hop():
    report = json.loads(json.dumps(trace_data.trace_to_json(BROKEN_TRACE)))
    assert (report["version"], report["kind"], report["ok"], report["arrives"]) == (1, "trace", False, False)
    assert (report["from"], report["to"], report["network"]) == ("web on host1", "db on host2", "overweave")
    assert [hop["ok"] for hop in report["there"]["hops"]].index(False) == 6
    assert report["broken"] == report["there"]["hops"][6]
    assert report["broken"]["problems"][0]["fix"].endswith("self permanent` on host1")
    assert report["there"]["echo"]["small"]["answered"] == 0
    pathless_report = trace_data.trace_to_json(make_pathless_trace())
    assert (pathless_report["there"], pathless_report["broken"], pathless_report["ok"]) == (None, None, False)
    assert pathless_report["stopped"]["fix"].startswith("reach it at an address of host2")
    json.dumps(pathless_report)


def render_trace_svg(result):
    text = trace_svg.render_trace_svg(result)
    return text, ET.fromstring(text)


def list_svg_texts(root):
    return ["".join(element.itertext()) for element in root.iter(f"{SVG}text")]


def test_svg_shows_every_hop_and_is_self_contained():
    text, root = render_trace_svg(make_trace())
    assert [name for name in ("href", "url(", "@import", "<script", "<image") if name in text] == []
    assert text.count("http") == 1
    assert len(list(root.iter(f"{SVG}circle"))) == 14
    texts = list_svg_texts(root)
    for shown in (
        "sandbox of web",
        "host1",
        "host2",
        "vxlan vxlan0",
        "neighbour entry 10.211.0.2",
        "the wire",
    ):
        assert shown in texts
    assert 'class="way lost"' not in text
    assert not [element for element in root.iter() if "bad" in element.get("class", "").split()]


def test_svg_marks_hops_after_broken_hop_as_unreached():
    text, root = render_trace_svg(BROKEN_TRACE)
    assert text.count('class="node bad"') == 1
    assert text.count('class="way lost"') == 7
    assert text.count('class="dot off"') == 7
    assert any("BROKEN: the entry points to 10.0.0.3 (host3)" in t.text for t in root.iter(f"{SVG}title"))


def test_svg_nodes_stay_in_bounds_without_overlap():
    first, second = make_bridge_ends()
    network = identify_shared_network(first, second)
    bridge_trace = Trace(
        "a",
        "b",
        "bridge",
        "bridge",
        trace_path(first, second, network, known={}),
        trace_path(second, first, network, known={}),
    )
    for result in (make_trace(), BROKEN_TRACE, add_echo_results(bridge_trace, ECHO_OK, ECHO_OK)):
        _, root = render_trace_svg(result)
        width, height = float(root.get("width")), float(root.get("height"))
        nodes = [
            tuple(float(element.get(key)) for key in ("x", "y", "width", "height"))
            for element in root.iter(f"{SVG}rect")
            if "node" in element.get("class")
        ]
        for n, (x, y, w, h) in enumerate(nodes):
            assert 0 <= x < x + w <= width
            assert 0 <= y < y + h <= height
            for ox, oy, ow, oh in nodes[:n]:
                assert x + w <= ox or ox + ow <= x or y + h <= oy or oy + oh <= y
        assert all(float(element.get("y")) < height for element in root.iter(f"{SVG}text"))


def test_hostile_names_are_escaped_in_svg_and_text():
    evil = "<script>alert(1)</script>&\x1b[31m\n"
    space = replace(make_overlay_namespace(1), name=f"1-{evil}")
    first = make_trace_end(1, make_side(1, overlay=space), name=evil)
    hostile_trace = Trace(
        f"{evil} on host1",
        "db",
        "n",
        "overlay",
        trace_path(first, make_trace_end(2), OVERLAY, known=HOSTS_BY_ADDRESS),
        None,
    )
    text, root = render_trace_svg(hostile_trace)
    assert "<script" not in text
    assert "\x1b" not in text
    assert root.tag == f"{SVG}svg"
    assert "\x1b" not in render_trace_text(hostile_trace)


def test_svg_shows_explanation_when_containers_share_no_network():
    _, root = render_trace_svg(make_pathless_trace())
    texts = list_svg_texts(root)
    assert any(line.startswith("fix: reach it at an address of host2") for line in texts)
    assert "web on host1: overweave (10.211.0.1)" in texts


def test_trace_with_missing_container_network_details_renders_as_svg_text_and_json():
    endpoint = ContainerEndpoint("overweave", "x", "", "10.211.0.1", 0, "", "")
    first = make_trace_end(1, make_side(1, overlay=None, own=None, sandboxes={}), endpoints=(endpoint,))
    partial_trace = Trace(
        "a",
        "b",
        "n",
        "overlay",
        trace_path(first, make_trace_end(2), OVERLAY, known={}),
        trace_path(make_trace_end(2), first, OVERLAY, known={}),
    )
    render_trace_svg(partial_trace)
    render_trace_text(partial_trace)
    json.dumps(trace_data.trace_to_json(partial_trace))
