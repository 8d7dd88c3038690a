"""Tests how captured packets are read, whatever the capturing programs print."""

from __future__ import annotations

import pytest
from tests.unit.remote.facts.streams import ScriptedStreamHost as Host

from overweave.core.errors import Refused
from overweave.core.parallel import CancelFlag
from overweave.traffic.trace.capture import CapturedPacket, CaptureReport, capture_packets
from overweave.traffic.trace.model import NamespaceRef

TOKEN = "00112233445566aa"
HOST_SPACE = NamespaceRef("host1", "own", "", 7)


def parse_capture_lines(*lines):
    report = CaptureReport(HOST_SPACE)
    for line in lines:
        report.read(line.split())
    return report


def test_capture_report_parses_plain_and_vxlan_packets():
    found = parse_capture_lines(
        "ready",
        "saw 15 1795289006.930403 request 84 64",
        "saw 2 1795289006.930500 reply 84 63 10.0.0.2 10.0.0.1 256",
        "bye",
    )
    assert found.stages == {"ready", "bye"}
    assert found.sights == [
        CapturedPacket(HOST_SPACE, 15, False, 1795289006.930403, 84, 64),
        CapturedPacket(HOST_SPACE, 2, True, 1795289006.9305, 84, 63, "10.0.0.2 -> 10.0.0.1, VNI 256"),
    ]


@pytest.mark.parametrize(
    "line",
    [
        "saw 2 now reply 84 63",
        "saw 2 1.000000 question 84 63",
        "saw 2 1.000000 request 84 63 web1 web2 256",
        "saw 2 1.000000 request 84 63 more",
    ],
)
def test_malformed_capture_line_is_ignored(line):
    found = parse_capture_lines(line)
    assert (found.sights, found.stages, found.failed) == ([], set(), "")


def run_fake_capture(*chunks):
    host = Host(*chunks)
    sent = []
    found = capture_packets(
        {"host1": host},
        (HOST_SPACE,),
        lambda: sent.append(host.said.sent),
        token=TOKEN,
        port=4789,
        clock=host.clock,
        cancel=CancelFlag(),
    )
    assert not host.said.open
    return found, sent, host.said.sent


def test_probes_are_sent_before_capture_is_stopped():
    saw = f"{TOKEN} saw 1 1.000000 request 84 64\n".encode()
    found, sent, told = run_fake_capture(f"{TOKEN} ready\n".encode(), saw, f"{TOKEN} bye\n".encode())
    assert (sent, told) == ([b""], b"end\n")
    assert len(found.seen(HOST_SPACE, 1, reply=False)) == 1
    assert found.seen(HOST_SPACE, 2, reply=False) == found.seen(HOST_SPACE, 1, reply=True) == ()
    assert found.failed == {}


def test_failed_capture_is_reported_and_probes_are_still_sent():
    found, sent, _ = run_fake_capture(f"{TOKEN} failed no packet socket: Operation not permitted\n".encode())
    assert sent
    assert found.failed == {HOST_SPACE: "no packet socket: Operation not permitted"}
    assert run_fake_capture()[0].failed == {HOST_SPACE: "the program that watches did not start"}


def test_capture_refuses_host_without_python():
    with pytest.raises(Refused) as caught:
        run_fake_capture(f"{TOKEN} missing python\n".encode())
    assert str(caught.value) == (
        "host1: --capture needs Python 3.8 or later, which is missing\n"
        "  -> install python3, or leave --capture out"
    )
