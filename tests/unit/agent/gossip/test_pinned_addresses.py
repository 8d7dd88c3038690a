"""Which addresses count as pinned by Docker, by the files that Docker 28 writes, and which as ours."""

from __future__ import annotations

import json

import pytest

from overweave.agent.gossip.pinned_addresses import write_notes
from overweave.agent.model.pins import HOLD_LABEL, is_our_pin

ASSIGNED = {"IPAMConfig": {"IPv4Address": "10.211.0.5"}, "IPAMOperational": True, "NetworkID": "n"}
ASKED = ASSIGNED | {"IPAMOperational": False}
RUNNING, FAILED = {"Running": True, "Error": ""}, {"Running": False, "Error": "network not found"}


@pytest.mark.parametrize(
    ("boots", "is_free"),
    [
        ([(ASSIGNED, RUNNING)], True),
        ([({"IPAMConfig": None}, FAILED)], True),
        ([(ASKED, RUNNING)], False),
        ([(ASKED, FAILED)], False),
        ([(ASSIGNED, RUNNING), (ASKED, FAILED), (ASKED, FAILED)], True),
        ([(ASSIGNED, RUNNING), (ASKED, RUNNING)], False),
        ([(ASSIGNED, RUNNING), (ASKED | {"NetworkID": ""}, FAILED)], False),
    ],
)
def test_notes_never_call_an_address_free_that_the_user_has_chosen(tmp_path, boots, is_free):
    for name in ("one", "damaged"):
        (tmp_path / "containers" / name).mkdir(parents=True)
    (tmp_path / "containers/damaged/config.v2.json").write_text('{"ID": "dam')
    for endpoint, state in boots:
        container = {"ID": "one", "State": state, "NetworkSettings": {"Networks": {"net": endpoint}}}
        (tmp_path / "containers/one/config.v2.json").write_text(json.dumps(container))
        write_notes(str(tmp_path / "notes"), str(tmp_path))
    assert json.loads((tmp_path / "notes").read_text())["one"] == ["net"] * is_free


WEB = {"com.docker.compose.project": "shop", "com.docker.compose.service": "web"}
LEASE = {"service": "web", "is_pin": True}


@pytest.mark.parametrize(
    ("labels", "book", "is_ours"),
    [
        (WEB, {"net": {"10.0.1.9": LEASE}}, True),
        ({HOLD_LABEL: "shop"}, {}, True),
        (WEB, {"net": {"10.0.1.9": LEASE | {"is_pin": False}}}, False),
        (WEB, {"net": {"10.0.1.9": LEASE | {"service": "admin"}}}, False),
        (WEB, {"net": {"10.0.1.8": LEASE}, "other": {"10.0.1.9": LEASE}}, False),
        ({}, {"net": {"10.0.1.9": LEASE}}, False),
        (WEB, ["damaged"], False),
    ],
)
def test_address_is_our_pin_only_if_the_book_gives_it_to_that_service(labels, book, is_ours):
    assert is_our_pin(labels, book, "net", "10.0.1.9") is is_ours
