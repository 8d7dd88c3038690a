"""Which server has moved to another port for good, and which may still be starting."""

import pytest

from overweave.agent.project.containers.port_settings import PortMove, find_port_move, name_ports
from overweave.agent.project.visits.starting import LISTENED, is_starting

COMMAND, EXPOSE = "its command", "its image's EXPOSE"
RUNNING = {"State": {"Status": "running", "StartedAt": "2020-01-01T00:00:00Z"}}


@pytest.mark.parametrize(
    ("old_ports", "old", "ports", "new", "setting"),
    [
        ({3000}, {"BIND": "0.0.0.0:3000"}, {3001}, {"BIND": "0.0.0.0:3001"}, "BIND"),
        ({3000}, {}, {3001}, {"PORT": "3001"}, "PORT"),
        ({3000, 9100, 41234}, {COMMAND: "s -p 3000"}, {3001, 9100, 45678}, {COMMAND: "s -p 3001"}, COMMAND),
        ({3000}, {EXPOSE: "3000/tcp"}, {3001}, {EXPOSE: "3001/tcp"}, EXPOSE),
        # Each of these may be a migration beside another server.
        ({3000}, {}, {3001}, {}, ""),
        ({3000}, {"PORT": "3000"}, {3001}, {"PORT": "3000", "METRICS_PORT": "3001"}, ""),
        ({3000}, {COMMAND: "s -p 3000"}, {3001}, {COMMAND: "s -p 3001 & migrate; s -p 3000"}, ""),
        ({3000}, {EXPOSE: "3000/tcp"}, {3001}, {EXPOSE: "3000/tcp 3001/tcp"}, ""),
        ({3000}, {"VERSION": "1.3000"}, {3001}, {"VERSION": "1.3001"}, ""),
    ],
)
def test_start_has_ended_at_another_port_only_if_a_setting_has_moved_with_it(
    old_ports, old, ports, new, setting
):
    move = find_port_move("app", name_ports(old_ports, old), ports, new)
    assert move == PortMove("app", 3000, 3001, setting)
    assert is_starting(RUNNING, LISTENED, ports, move) == (not setting)


@pytest.mark.parametrize(
    ("old_ports", "ports"),
    [
        ({3000}, set()),
        ({3000}, {3000, 3001}),
        ({80, 3000}, {3001}),
        ({3000, 9010}, {9010}),
        ({3000}, {41234}),
    ],
)
def test_ports_that_come_one_after_another_are_no_move(old_ports, ports):
    assert not find_port_move("app", name_ports(old_ports, {"PORT": "3000"}), ports, {"PORT": "3001"})


def test_no_value_of_a_setting_leaves_the_host():
    settings = {"URL": "http://me:secret@app:3000/", "PIN": "1234", "PORT": "80"}
    assert name_ports({3000}, settings) == {"3000": ["URL"]}
