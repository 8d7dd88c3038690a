"""Which addresses count as pinned by Docker, by the files that Docker 28 writes."""

from __future__ import annotations

import json

import pytest

from overweave.agent.gossip.pinned_addresses import write_notes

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
