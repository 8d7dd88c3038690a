"""Tests how captured packets are read, whatever the capturing programs print."""

from __future__ import annotations

import pytest
from tests.unit.remote.facts.streams import Place as Host

from overweave.core.errors import Refused
from overweave.core.parallel import Cancel
from overweave.networks.trace.capture import Report, Sight, watch
from overweave.networks.trace.model import Space

TOKEN = "00112233445566aa"
AT = Space("host1", "own", "", 7)


def reported(*lines):
    report = Report(AT)
    for line in lines:
        report.read(line.split())
    return report


def test_a_plain_packet_and_one_in_vxlan():
    found = reported(
        "ready",
        "saw 15 1795289006.930403 request 84 64",
        "saw 2 1795289006.930500 reply 84 63 10.0.0.2 10.0.0.1 256",
        "bye",
    )
    assert found.stages == {"ready", "bye"}
    assert found.sights == [
        Sight(AT, 15, False, 1795289006.930403, 84, 64),
        Sight(AT, 2, True, 1795289006.9305, 84, 63, "10.0.0.2 -> 10.0.0.1, VNI 256"),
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
def test_a_line_that_makes_no_sense_is_as_good_as_none(line):
    found = reported(line)
    assert (found.sights, found.stages, found.failed) == ([], set(), "")


def watched(*chunks):
    host = Host(*chunks)
    sent = []
    found = watch(
        {"host1": host},
        (AT,),
        lambda: sent.append(host.said.sent),
        token=TOKEN,
        port=4789,
        clock=host.clock,
        cancel=Cancel(),
    )
    assert not host.said.open
    return found, sent, host.said.sent


def test_packets_are_sent_when_all_are_ready_and_before_anybody_is_told_to_end():
    saw = f"{TOKEN} saw 1 1.000000 request 84 64\n".encode()
    found, sent, told = watched(f"{TOKEN} ready\n".encode(), saw, f"{TOKEN} bye\n".encode())
    assert (sent, told) == ([b""], b"end\n")
    assert len(found.seen(AT, 1, reply=False)) == 1
    assert found.seen(AT, 2, reply=False) == found.seen(AT, 1, reply=True) == ()
    assert found.failed == {}


def test_a_place_that_can_not_be_watched_is_told_and_the_packets_go():
    found, sent, _ = watched(f"{TOKEN} failed no packet socket: Operation not permitted\n".encode())
    assert sent
    assert found.failed == {AT: "no packet socket: Operation not permitted"}
    assert watched()[0].failed == {AT: "the program that watches did not start"}


def test_a_host_without_python_is_refused_before_anything_is_sent():
    with pytest.raises(Refused) as caught:
        watched(f"{TOKEN} missing python\n".encode())
    assert str(caught.value) == (
        "host1: --capture needs Python 3.8 or later, which is missing\n"
        "  -> install python3, or leave --capture out"
    )
