"""Reading a container's PID and address from an untrusted engine response."""

from __future__ import annotations

import pytest

from overweave.traffic.bench.ends import parse_pid_and_address


def make_inspect_response(pid, networks):
    return {"State": {"Pid": pid}, "NetworkSettings": {"Networks": networks}}


@pytest.mark.parametrize(
    ("raw", "end"),
    [
        (make_inspect_response(41, {"net": {"IPAddress": "10.211.0.2"}}), (41, "10.211.0.2")),
        (make_inspect_response(41, {"other": {"IPAddress": "10.211.0.2"}}), (41, "")),
        (make_inspect_response(0, {"net": {"IPAddress": ""}}), (0, "")),
        (make_inspect_response(41, None), (41, "")),
    ],
)
def test_pid_and_address_are_read_from_container_inspect(raw, end):
    assert parse_pid_and_address(raw, "net") == end


@pytest.mark.parametrize(
    "raw",
    [
        {},
        make_inspect_response("41", {}),
        make_inspect_response(-1, {}),
        make_inspect_response(True, {}),
        make_inspect_response(41, {"net": {"IPAddress": "10.211.0.2 -j"}}),
        make_inspect_response(41, {"net": {"IPAddress": 5}}),
        make_inspect_response(41, {"net": "x"}),
        [],
    ],
)
def test_malformed_container_inspect_is_refused(raw):
    with pytest.raises((ValueError, LookupError, TypeError, AttributeError)):
        parse_pid_and_address(raw, "net")
