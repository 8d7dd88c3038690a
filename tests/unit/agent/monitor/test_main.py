"""The monitor's verdict, its journal, its files and its ring, without root."""

import contextlib
import re
from dataclasses import dataclass
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families

from overweave.agent.model.monitor_config import TEXTFILE
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_json import encode_json_word, load_json_text
from overweave.agent.model.records import (
    ACCEPTED,
    FAILED,
    NO_ENGINE,
    PASSED,
    REACH,
    REMOTE_PORT,
    SUSPECT,
    Endpoint,
    Host,
    Result,
)
from overweave.agent.monitor.main import STATE_FILE
from overweave.agent.monitor.output import HOLD_SECONDS, VerdictPublisher
from overweave.agent.monitor.peers import MAX_KEPT_HOSTS, RING_NEIGHBOURS, PeerRotation
from overweave.agent.monitor.state import (
    HANGS,
    MAX_FAILURES,
    MAX_JOURNAL_LINES,
    MAX_SERIES,
    METRIC_HELP,
    STALE_SECONDS,
    STOPPED,
    MonitorState,
    format_monitor_metrics,
    format_state_changes,
)

DATE = 1.8e9


def make_result(state=PASSED, source="api", check=REACH, to="web2"):
    problem = "" if state == PASSED else "no answer"
    return Result(check, state, "net", "web1", source, source, to, "db", f"db-{to}", problem)


def make_state(*results):
    return MonitorState("web1").apply_round(results, 1, DATE, 0.1)


def parse_samples(text):
    return [sample for family in text_string_to_metric_families(text) for sample in family.samples]


@dataclass
class FakeClock:
    now: float = 100.0

    def __call__(self):
        return self.now


class MonitorHarness:
    """Drives a monitor's output with a fake clock, and reads its journal and files."""

    def __init__(self, folder, capsys):
        self.folder, self.clock, self._capsys = folder, FakeClock(), capsys
        self.output = VerdictPublisher("web1", str(folder / STATE_FILE), str(folder / TEXTFILE), self.clock)
        self.output.start()

    def round(self, *results, date=DATE):
        self.output.end_round(results, 1, date, 0.1)
        return self.wait(8)

    def wait(self, seconds):
        """Returns the new lines of the journal."""
        self.clock.now += seconds
        self.output.report_if_hung()
        return self._capsys.readouterr().out.splitlines()

    @property
    def healthy(self):
        text = (self.folder / TEXTFILE).read_text()
        assert text == format_monitor_metrics(self.output.state)
        assert (
            MonitorState.decode(load_json_text((self.folder / STATE_FILE).read_text())) == self.output.state
        )
        return next(sample.value for sample in parse_samples(text) if sample.name == "overweave_healthy")


@pytest.fixture
def monitor(tmp_path, capsys):
    return MonitorHarness(tmp_path, capsys)


def test_monitor_logs_each_health_change_to_journal_only_once(monitor):
    assert not monitor.healthy
    assert (monitor.round(make_result()), monitor.healthy) == (["<5>healthy"], 1)
    assert (monitor.round(make_result(SUSPECT)), monitor.healthy) == ([], 1)
    assert monitor.round(make_result(FAILED), make_result(source="web")) == [
        "<3>failed: peers.reach: api (web1) -> db (web2) on net: no answer",
        "<3>NOT healthy: 1 of 2 probes failed",
    ]
    assert (monitor.round(make_result(FAILED)), monitor.healthy) == ([], 0)
    assert monitor.wait(STALE_SECONDS) == [f"<3>NOT healthy: {HANGS}"]
    assert monitor.round(make_result(FAILED)) == ["<3>NOT healthy: 1 of 1 probes failed"]
    assert monitor.round(make_result()) == ["<5>ended: peers.reach: api (web1) -> db (web2)", "<5>healthy"]
    monitor.output.stop()
    assert (monitor.wait(1000), monitor.healthy) == ([f"<5>NOT healthy: {STOPPED}"], 0)


@pytest.mark.parametrize("jump", [-1e6, 0, 1e6])
def test_hang_is_reported_despite_wall_clock_jumps(monitor, jump):
    monitor.round(make_result())
    assert (monitor.round(make_result(), date=DATE + jump), monitor.healthy) == ([], 1)
    assert (monitor.wait(STALE_SECONDS), monitor.healthy) == ([f"<3>NOT healthy: {HANGS}"], 0)
    assert monitor.wait(STALE_SECONDS) == []
    assert monitor.round(make_result()) == ["<5>healthy"]


def test_hang_in_first_round_is_reported(monitor):
    assert monitor.wait(STALE_SECONDS + 1) == [f"<3>NOT healthy: {HANGS}"]


def test_monitor_is_unhealthy_when_engine_is_down(monitor):
    lines = monitor.round(Result(NO_ENGINE, FAILED, source_host="web1", problem="it is down"))
    assert (lines[0], monitor.healthy) == ("<3>failed: monitor.engine: web1: it is down", 0)


def test_unconfirmed_probe_failures_delay_return_to_healthy_only_for_limited_time(monitor):
    monitor.wait(HOLD_SECONDS)
    monitor.round(make_result(FAILED))
    monitor.round(make_result(SUSPECT, "a"))
    assert not monitor.healthy
    monitor.round(make_result(SUSPECT, "b"))
    assert monitor.round(make_result(SUSPECT, "c")) == ["<5>healthy"]


def test_monitor_stays_healthy_despite_firewalled_published_ports_and_tolerated_failures(monitor):
    lines = monitor.round(make_result(ACCEPTED), make_result(FAILED, "", REMOTE_PORT))
    assert lines == ["<4>closed: ports.remote: web1 -> db (web2) on net: no answer", "<5>healthy"]
    assert 'overweave_ports_closed{host="web1"} 1' in format_monitor_metrics(monitor.output.state)


def test_metrics_writer_does_not_follow_symlink(monitor):
    (other := monitor.folder / "other").write_text("mine")
    (monitor.folder / f"{TEXTFILE}.new").symlink_to(other)
    monitor.round(make_result())
    assert (other.read_text(), monitor.healthy) == ("mine", 1)


def test_unwritable_metrics_file_is_reported_once_and_stale_file_removed(monitor):
    monitor.round(make_result())
    (obstacle := monitor.folder / f"{TEXTFILE}.new").mkdir()
    assert monitor.round(make_result()) == [f"<4>can't write {monitor.folder / TEXTFILE}: Is a directory"]
    assert (monitor.round(make_result()), (monitor.folder / TEXTFILE).exists()) == ([], False)
    obstacle.rmdir()
    assert (monitor.round(make_result()), monitor.healthy) == ([], 1)


def test_metric_series_journal_lines_and_failures_are_bounded():
    state = make_state(*(make_result(FAILED, f"c{n}", to=f"host{n}") for n in range(5000)))
    assert (
        len(parse_samples(format_monitor_metrics(state)))
        == len(parse_samples(format_monitor_metrics(make_state()))) + MAX_SERIES
        == 47
    )
    assert (len(state.failures), state.why) == (MAX_FAILURES, "5000 of 5000 probes failed")
    assert (
        len(list(format_state_changes(make_state(), state)))
        == len(list(format_state_changes(state, make_state())))
        == MAX_JOURNAL_LINES + 2
    )


def test_monitoring_docs_list_every_metric():
    page = (Path(__file__).parents[4] / "docs/reference/metrics.md").read_text()
    assert set(METRIC_HELP) <= set(re.findall(r"`overweave_(\w+)`", page))


@given(st.lists(st.text(st.sampled_from('a"\\\n\r\0\x1b\ud800ü}, '), max_size=4), max_size=8))
def test_special_characters_in_names_keep_metrics_journal_and_state_valid(names):
    state = make_state(*(make_result(FAILED, name) for name in names))
    series = [
        (sample.name, *sample.labels.items())
        for sample in parse_samples(format_monitor_metrics(state).encode().decode())
    ]
    assert len(series) == len(set(series))
    assert all(line.isprintable() for line in format_state_changes(make_state(), state))
    assert MonitorState.decode(load_json_text(encode_json_word(state))) == state


JSON = st.recursive(st.none() | st.integers() | st.floats() | st.text(max_size=3), st.lists, max_leaves=8)


@given(st.integers(0, len(MonitorState._fields) - 1), JSON)
def test_damaged_state_decodes_or_raises_value_error(field, value):
    stored = load_json_text(encode_json_word(make_state(make_result(FAILED))))
    stored[field] = value
    with contextlib.suppress(ValueError):
        assert parse_samples(format_monitor_metrics(MonitorState.decode(stored)))


def make_hosts(size):
    return [Host(f"host{n}") for n in range(size)]


def make_listing(*networks):
    return Listing(tuple(Endpoint(network_id=network) for network in networks))


def simulate_rounds(hosts, count, failing=(), local_networks=("net",), networks=lambda name: ("net",)):
    """Return the names of the hosts that are queried in each round."""
    neighbours, asked = PeerRotation(hosts), []
    for _ in range(count):
        asked.append(names := [host.name for host in neighbours.now])
        neighbours.advance(
            make_listing(*local_networks),
            {name: make_listing(*networks(name)) for name in names},
            set(failing) & set(names),
        )
    return asked


@pytest.mark.parametrize("size", [0, 1, 2, 3, 10, 1000])
def test_monitor_always_queries_adjacent_hosts_and_one_other_host_in_rotation(size):
    names = [host.name for host in make_hosts(size)]
    asked = simulate_rounds(make_hosts(size), max(size - RING_NEIGHBOURS, 1))
    assert {(*round_hosts[:RING_NEIGHBOURS], len(round_hosts)) for round_hosts in asked} == {
        (*names[:RING_NEIGHBOURS], min(size, RING_NEIGHBOURS + 1))
    }
    assert {name for round_hosts in asked for name in round_hosts} == set(names)


def test_monitor_keeps_querying_failing_host_and_one_peer_of_each_shared_network():
    def networks(name):
        return ("net", "rare") if name in ("host4", "host5") else ("net",)

    asked = simulate_rounds(
        make_hosts(20), 10, failing=["host7"], local_networks=("net", "rare"), networks=networks
    )
    assert asked[-1] == ["host0", "host1", "host7", "host4", "host11"]


def test_hosts_per_round_are_bounded_when_all_hosts_fail():
    asked = simulate_rounds(make_hosts(100), 200, failing=[host.name for host in make_hosts(100)])
    assert max(map(len, asked)) == RING_NEIGHBOURS + MAX_KEPT_HOSTS + 1
