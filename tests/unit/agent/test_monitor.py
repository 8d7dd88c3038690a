"""The monitor's verdict, its journal, its files and its ring, without root."""

import contextlib
import re
from dataclasses import dataclass
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families

from overweave.agent.monitor import STATE_FILE, TEXTFILE
from overweave.agent.monitor_output import HOLD_SECONDS, Output
from overweave.agent.monitor_peers import MOST_KEPT, RING, Neighbours
from overweave.agent.monitor_state import (
    HANGS,
    METRICS,
    MOST_FAILURES,
    MOST_LINES,
    MOST_SERIES,
    STALE_SECONDS,
    STOPPED,
    State,
    changes,
    metrics,
)
from overweave.agent.records import (
    ACCEPTED,
    FAILED,
    NO_ENGINE,
    PASSED,
    REACH,
    REMOTE_PORT,
    SUSPECT,
    Endpoint,
    Host,
    Listing,
    Result,
    encode,
    parse,
)

DATE = 1.8e9


def probe(state=PASSED, source="api", check=REACH, to="web2"):
    problem = "" if state == PASSED else "no answer"
    return Result(check, state, "net", "web1", source, source, to, "db", f"db-{to}", problem)


def after(*results):
    return State("web1").after(results, 1, DATE, 0.1)


def samples(text):
    return [sample for family in text_string_to_metric_families(text) for sample in family.samples]


@dataclass
class Clock:
    now: float = 100.0

    def __call__(self):
        return self.now


class Watched:
    """A monitor's output, seen from outside."""

    def __init__(self, folder, capsys):
        self.folder, self.clock, self._capsys = folder, Clock(), capsys
        self.output = Output("web1", str(folder / STATE_FILE), str(folder / TEXTFILE), self.clock)
        self.output.start()

    def round(self, *results, date=DATE):
        self.output.end_round(results, 1, date, 0.1)
        return self.wait(8)

    def wait(self, seconds):
        """Returns the new lines of the journal."""
        self.clock.now += seconds
        self.output.notice_a_hang()
        return self._capsys.readouterr().out.splitlines()

    @property
    def healthy(self):
        text = (self.folder / TEXTFILE).read_text()
        assert text == metrics(self.output.state)
        assert State.decode(parse((self.folder / STATE_FILE).read_text())) == self.output.state
        return next(sample.value for sample in samples(text) if sample.name == "overweave_healthy")


@pytest.fixture
def monitor(tmp_path, capsys):
    return Watched(tmp_path, capsys)


def test_the_journal_has_each_change_once(monitor):
    assert not monitor.healthy
    assert (monitor.round(probe()), monitor.healthy) == (["<5>healthy"], 1)
    assert (monitor.round(probe(SUSPECT)), monitor.healthy) == ([], 1)
    assert monitor.round(probe(FAILED), probe(source="web")) == [
        "<3>failed: peers.reach: api (web1) -> db (web2) on net: no answer",
        "<3>NOT healthy: 1 of 2 probes failed",
    ]
    assert (monitor.round(probe(FAILED)), monitor.healthy) == ([], 0)
    assert monitor.wait(STALE_SECONDS) == [f"<3>NOT healthy: {HANGS}"]
    assert monitor.round(probe(FAILED)) == ["<3>NOT healthy: 1 of 1 probes failed"]
    assert monitor.round(probe()) == ["<5>ended: peers.reach: api (web1) -> db (web2)", "<5>healthy"]
    monitor.output.stop()
    assert (monitor.wait(1000), monitor.healthy) == ([f"<5>NOT healthy: {STOPPED}"], 0)


@pytest.mark.parametrize("jump", [-1e6, 0, 1e6])
def test_a_hang_shows_whatever_the_time_of_day_does(monitor, jump):
    monitor.round(probe())
    assert (monitor.round(probe(), date=DATE + jump), monitor.healthy) == ([], 1)
    assert (monitor.wait(STALE_SECONDS), monitor.healthy) == ([f"<3>NOT healthy: {HANGS}"], 0)
    assert monitor.wait(STALE_SECONDS) == []
    assert monitor.round(probe()) == ["<5>healthy"]


def test_a_first_round_that_hangs_shows(monitor):
    assert monitor.wait(STALE_SECONDS + 1) == [f"<3>NOT healthy: {HANGS}"]


def test_without_its_engine_it_is_not_healthy(monitor):
    lines = monitor.round(Result(NO_ENGINE, FAILED, source_host="web1", problem="it is down"))
    assert (lines[0], monitor.healthy) == ("<3>failed: monitor.engine: web1: it is down", 0)


def test_suspects_delay_the_end_of_an_alarm_only_for_a_while(monitor):
    monitor.wait(HOLD_SECONDS)
    monitor.round(probe(FAILED))
    monitor.round(probe(SUSPECT, "a"))
    assert not monitor.healthy
    monitor.round(probe(SUSPECT, "b"))
    assert monitor.round(probe(SUSPECT, "c")) == ["<5>healthy"]


def test_closed_ports_and_accepted_failures_are_no_alarm(monitor):
    lines = monitor.round(probe(ACCEPTED), probe(FAILED, "", REMOTE_PORT))
    assert lines == ["<4>closed: ports.remote: web1 -> db (web2) on net: no answer", "<5>healthy"]
    assert 'overweave_ports_closed{host="web1"} 1' in metrics(monitor.output.state)


def test_a_link_in_the_folder_is_not_followed(monitor):
    (other := monitor.folder / "other").write_text("mine")
    (monitor.folder / f"{TEXTFILE}.new").symlink_to(other)
    monitor.round(probe())
    assert (other.read_text(), monitor.healthy) == ("mine", 1)


def test_a_file_that_cannot_be_written_is_reported_once_and_keeps_no_old_verdict(monitor):
    monitor.round(probe())
    (obstacle := monitor.folder / f"{TEXTFILE}.new").mkdir()
    assert monitor.round(probe()) == [f"<4>can't write {monitor.folder / TEXTFILE}: Is a directory"]
    assert (monitor.round(probe()), (monitor.folder / TEXTFILE).exists()) == ([], False)
    obstacle.rmdir()
    assert (monitor.round(probe()), monitor.healthy) == ([], 1)


def test_series_lines_and_failures_are_bounded():
    state = after(*(probe(FAILED, f"c{n}", to=f"host{n}") for n in range(5000)))
    assert len(samples(metrics(state))) == len(samples(metrics(after()))) + MOST_SERIES == 46
    assert (len(state.failures), state.why) == (MOST_FAILURES, "5000 of 5000 probes failed")
    assert len(list(changes(after(), state))) == len(list(changes(state, after()))) == MOST_LINES + 2


def test_the_page_lists_each_metric():
    page = (Path(__file__).parents[3] / "docs/monitoring.md").read_text()
    assert set(METRICS) <= set(re.findall(r"`overweave_(\w+)`", page))


@given(st.lists(st.text(st.sampled_from('a"\\\n\r\0\x1b\ud800ü}, '), max_size=4), max_size=8))
def test_no_name_breaks_the_metrics_the_journal_or_the_state(names):
    state = after(*(probe(FAILED, name) for name in names))
    series = [(sample.name, *sample.labels.items()) for sample in samples(metrics(state).encode().decode())]
    assert len(series) == len(set(series))
    assert all(line.isprintable() for line in changes(after(), state))
    assert State.decode(parse(encode(state))) == state


JSON = st.recursive(st.none() | st.integers() | st.floats() | st.text(max_size=3), st.lists, max_leaves=8)


@given(st.integers(0, len(State._fields) - 1), JSON)
def test_a_damaged_state_is_read_or_refused(field, value):
    stored = parse(encode(after(probe(FAILED))))
    stored[field] = value
    with contextlib.suppress(ValueError):
        assert samples(metrics(State.decode(stored)))


def fleet(size):
    return [Host(f"host{n}") for n in range(size)]


def on(*networks):
    return Listing(tuple(Endpoint(network_id=network) for network in networks))


def rounds(hosts, count, failing=(), own=("net",), networks=lambda name: ("net",)):
    """The hosts that are asked in each round."""
    neighbours, asked = Neighbours(hosts), []
    for _ in range(count):
        asked.append(names := [host.name for host in neighbours.now])
        neighbours.advance(on(*own), {name: on(*networks(name)) for name in names}, set(failing) & set(names))
    return asked


@pytest.mark.parametrize("size", [0, 1, 2, 3, 10, 1000])
def test_a_round_has_the_ring_and_one_more_host_and_each_gets_its_turn(size):
    names = [host.name for host in fleet(size)]
    asked = rounds(fleet(size), max(size - RING, 1))
    assert {(*one[:RING], len(one)) for one in asked} == {(*names[:RING], min(size, RING + 1))}
    assert {name for one in asked for name in one} == set(names)


def test_a_host_stays_while_it_fails_or_alone_shares_a_network():
    def networks(name):
        return ("net", "rare") if name in ("host4", "host5") else ("net",)

    asked = rounds(fleet(20), 10, failing=["host7"], own=("net", "rare"), networks=networks)
    assert asked[-1] == ["host0", "host1", "host7", "host4", "host11"]


def test_the_work_is_bounded_when_everything_fails():
    asked = rounds(fleet(100), 200, failing=[host.name for host in fleet(100)])
    assert max(map(len, asked)) == RING + MOST_KEPT + 1
