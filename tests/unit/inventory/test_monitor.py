"""The section `monitor` of an inventory, and the options that overrule it."""

import pytest

from overweave.cli.execution.fleet import load_fleet
from overweave.core.errors import InventoryError, UsageError
from overweave.core.model import Monitor
from overweave.inventory.load import parse_fleet


def parse_monitor_section(text):
    return parse_fleet(f"hosts: [web1]\nmonitor: {text}\n").monitor


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("true", {}),
        ("{}", {}),
        ("no", {"on": False}),
        ("{listen: 9100}", {"port": 9100}),
        ("{listen: 0.0.0.0}", {"address": "0.0.0.0"}),
        ("{listen: Own}", {"address": "own"}),
        ("{listen: 'own:9100', peer_port: 9789}", {"address": "own", "port": 9100, "peer_port": 9789}),
        ("{listen: '::'}", {"address": "::"}),
        ("{listen: '[FD00::0:1]:9100'}", {"address": "fd00::1", "port": 9100}),
        ("{textfile: /srv/metrics}", {"textfile": "/srv/metrics"}),
    ],
)
def test_valid_monitor_settings_are_parsed(text, wanted):
    assert parse_monitor_section(text) == Monitor(**wanted, decided=True)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("maybe", "monitor: must be true, false or a mapping, not 'maybe'"),
        ("[listen]", "monitor: must be true, false or a mapping"),
        ("{listn: 1}", "monitor.listn: unknown key\n  -> did you mean 'listen'?"),
        ("{listen: ':9789'}", "has no address; write 0.0.0.0:9789 for all, or the port alone"),
        ("{listen: 80}", "monitor.listen: '80' has no port from 1024 to 65535"),
        ("{listen: 'own:65536'}", "has no port from 1024 to 65535"),
        ("{listen: localhost}", "is neither an IP address nor a port"),
        ("{listen: ''}", "is neither an IP address nor a port"),
        ("{listen: 'fe80::1%eth0'}", "is neither an IP address nor a port"),
        ("{listen: 9790}", "monitor.listen: port 9790 can't serve both"),
        ("{peer_port: 9789}", "monitor.peer_port: port 9789 can't serve both"),
        ("{textfile: '/srv/a b'}", "monitor.textfile: '/srv/a b' is not a path"),
        ('{textfile: "/srv\\n"}', "is not a path"),
        ("{textfile: /srv/../etc}", "is not a path"),
    ],
)
def test_invalid_monitor_settings_are_refused(text, said):
    with pytest.raises(InventoryError) as refused:
        parse_monitor_section(text)
    assert said in str(refused.value)


def test_cli_flags_turn_monitoring_on_or_off_but_keep_port_from_inventory(tmp_path):
    file = tmp_path / "inventory.yml"
    file.write_text("hosts: [web1]\nmonitor: {listen: 9100}\n")
    assert load_fleet((), str(file), monitor=True).monitor == Monitor(port=9100, decided=True)
    assert not load_fleet((), str(file), no_monitor=True).monitor.on
    with pytest.raises(UsageError, match="contradict each other"):
        load_fleet((), str(file), monitor=True, no_monitor=True)
