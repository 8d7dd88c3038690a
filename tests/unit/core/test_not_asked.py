"""Tests that a read-only run continues without unreachable hosts, and reports each with its reason."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest
from invoke.exceptions import Exit
from tests.unit.sessions import FakeSessionFleet

from overweave.checks.gather import gather_facts
from overweave.checks.status import summarize
from overweave.cli.execution.session import report_unreachable_on_exit
from overweave.core import errors
from overweave.core.errors import (
    ConnectionProblem,
    EngineError,
    EngineSilent,
    FleetError,
    Refused,
    SudoProblem,
    Unreachable,
)
from overweave.core.not_asked import (
    UnreachableHosts,
    advise_on_removal,
    collect_connection_errors,
    find_unresponsive_hosts,
    format_not_asked,
    require_all_connected,
)
from overweave.core.parallel import CancelFlag, run_parallel

HOST2_UNREACHABLE = ConnectionProblem("no answer", hint="is the host up?", host="host2")


def make_swarm_session(count=3, *, skip_unreachable=True):
    found = FakeSessionFleet(count, backend="swarm", store={}).begin(managers=count).session()
    return replace(found, not_asked=UnreachableHosts(found.fleet.names) if skip_unreachable else None)


def make_host_unreachable(fleet_session, name, after=0):
    """Make a host stop answering once it has answered ``after`` calls."""
    host, asked = fleet_session.hosts[name], []
    original_ask = host.ask

    def ask(*queries):
        asked.append(queries)
        if len(asked) > after:
            raise ConnectionProblem("no answer", hint="is the host up?", host=name)
        return original_ask(*queries)

    host.ask = ask


@pytest.mark.parametrize("after", [0, 1])
def test_host_lost_mid_run_is_skipped_and_reported(after):
    fleet_session = make_swarm_session()
    make_host_unreachable(fleet_session, "host2", after)
    facts = fleet_session.read_only(
        lambda: (
            (gather_facts(fleet_session), fleet_session.hosts["host2"].ask())[0]
            if "host2" in fleet_session.hosts
            else gather_facts(fleet_session)
        )
    )
    assert (fleet_session.fleet.names, tuple(fleet_session.hosts), tuple(facts.hosts)) == (
        ("host1", "host3"),
    ) * 3
    assert fleet_session.not_asked.hosts == ("host1", "host2", "host3")
    assert [*fleet_session.not_asked.list_reasons()] == [("host2", "no answer", "is the host up?")]


def test_run_requiring_all_hosts_fails_on_unreachable_host():
    fleet_session = make_swarm_session(skip_unreachable=False)
    make_host_unreachable(fleet_session, "host2")
    with pytest.raises(ConnectionProblem, match=r"^host2: no answer"):
        fleet_session.read_only(lambda: gather_facts(fleet_session))


def test_read_only_run_fails_if_all_hosts_are_unreachable():
    fleet_session = make_swarm_session(2)
    for name in fleet_session.fleet.names:
        make_host_unreachable(fleet_session, name)
    with pytest.raises(FleetError):
        fleet_session.read_only(lambda: gather_facts(fleet_session))


def test_read_only_work_is_retried_without_lost_host_after_engine_error():
    fleet_session = make_swarm_session()
    make_host_unreachable(fleet_session, "host1")

    def ask_a_store():
        if "host1" in fleet_session.hosts:
            raise EngineError("the store does not answer")
        return fleet_session.fleet.names

    assert fleet_session.read_only(ask_a_store) == ("host2", "host3")


def test_error_propagates_when_all_hosts_are_reachable():
    fleet_session = make_swarm_session()
    with pytest.raises(Refused, match=r"^no$"):
        fleet_session.read_only(lambda: (_ for _ in ()).throw(Refused("no")))
    assert not fleet_session.not_asked


def test_hung_engine_counts_as_unreachable_host():
    hangs, down = EngineSilent("it hangs", host="a"), EngineError("it is down", host="b")
    assert find_unresponsive_hosts(FleetError([hangs, down, HOST2_UNREACHABLE])) == {
        "a": hangs,
        "host2": HOST2_UNREACHABLE,
    }


@pytest.mark.parametrize(
    ("silent", "away", "carry"),
    [
        (("host1", "host2"), {"10.0.0.12", "10.0.0.99"}, ("host2",)),
        (("host1", "host2"), {"10.0.0.99"}, ()),
        (("host2",), {"10.0.0.99"}, ("host2",)),
        (("host2",), set(), ()),
    ],
)
def test_unreachable_hosts_are_matched_to_missing_cluster_store_servers(silent, away, carry):
    missing = UnreachableHosts(("host1", "host2", "host3")).with_more_hosts(
        dict.fromkeys(silent, HOST2_UNREACHABLE), {name: (f"10.0.0.1{name[-1]}", None) for name in silent}
    )
    assert missing.with_store_servers(away).store == carry


def test_skip_reason_names_failing_jump_host():
    gone = {
        "host1": Unreachable("no answer", host="host1", hint="x"),
        "host2": Unreachable("no answer", host="jump host gate", hint="y"),
    }
    assert [*UnreachableHosts(("host1", "host2"), gone).list_reasons()] == [
        ("host1", "no answer", "x"),
        ("host2", "jump host gate: no answer", "y"),
    ]


def make_engines_hang(fleet_session, *names):
    for name in names:
        fleet_session.hosts[name].engine.info = lambda: (_ for _ in ()).throw(EngineSilent("it hangs"))


def test_hung_engine_is_skipped_when_reading_but_blocks_changes():
    fleet_session = make_swarm_session()
    make_engines_hang(fleet_session, "host2")
    assert tuple(fleet_session.read_only(lambda: gather_facts(fleet_session)).hosts) == ("host1", "host3")
    fleet_session = make_swarm_session(skip_unreachable=False)
    make_engines_hang(fleet_session, "host2")
    with pytest.raises(EngineSilent, match=r"^host2: it hangs\n  -> it may be waiting for the swarm"):
        gather_facts(fleet_session)


def test_status_shows_hang_when_all_engines_hang():
    """This happens when the engines wait for a store whose only server is off."""
    fleet_session = make_swarm_session(2)
    make_engines_hang(fleet_session, "host1", "host2")
    facts = fleet_session.read_only(lambda: gather_facts(fleet_session))
    assert [host.engine for host in summarize(facts).hosts] == ["20.10.5+dfsg1 HANGS"] * 2


def simulate_connections(**errors):
    def connect(name):
        if errors[name]:
            raise errors[name]

    return run_parallel(errors, connect, cancel=CancelFlag())


def test_unreachable_host_error_explains_how_to_continue_without_host():
    with pytest.raises(Unreachable) as caught:
        require_all_connected(simulate_connections(host1=None, host2=Unreachable("no answer"), host3=None))
    assert str(caught.value) == (
        "host2: no answer\n"
        "  nothing was changed: this command needs all of its hosts\n"
        "  -> to go on without host2, use -H host1,host3\n"
        "  -> if host2 is gone for good: `overweave remove-host host2 --dead`"
    )


def test_task_that_can_skip_hosts_names_that_option_first():
    outcome = simulate_connections(host1=None, host2=Unreachable("no answer"))
    with pytest.raises(Unreachable) as caught:
        require_all_connected(outcome, offers_skipping=True)
    assert str(caught.value).splitlines()[2:4] == [
        "  -> to go on without host2, add --skip-unreachable",
        "  -> before a first deployment, or with a cluster store, use -H host1",
    ]


def test_sudo_failure_gets_no_hint_to_skip_host():
    with pytest.raises(SudoProblem) as caught:
        require_all_connected(
            simulate_connections(host1=None, host2=SudoProblem("no sudo", hint="install it"))
        )
    assert str(caught.value) == "host2: no sudo\n  -> install it"


def test_error_has_no_skip_hint_when_no_host_is_reachable():
    outcome = simulate_connections(host1=ConnectionProblem("no answer"))
    for call in (require_all_connected, collect_connection_errors):
        with pytest.raises(ConnectionProblem) as caught:
            call(outcome)
        assert str(caught.value) == "host1: no answer"


@pytest.mark.parametrize(
    ("hosts", "words"),
    [
        ((), ""),
        (("a",), "a was not asked"),
        (("a", "b"), "a and b were not asked"),
        (("a", "b", "c"), "a, b and c were not asked"),
    ],
)
def test_skipped_hosts_are_listed_in_grammatical_sentence(hosts, words):
    assert format_not_asked(hosts) == words


@pytest.mark.parametrize(
    ("ends", "missing", "code"),
    [
        (None, False, 0),
        (None, True, 3),
        (Exit(code=1), False, 1),
        (Exit(code=1), True, 3),
        (Exit(code=4), True, 4),
    ],
)
def test_skipped_host_raises_exit_code_to_at_least_3(ends, missing, code):
    fleet_session = make_swarm_session()
    if missing:
        fleet_session.leave_out({"host2": HOST2_UNREACHABLE})
    exit_code = 0
    try:
        with report_unreachable_on_exit(fleet_session):
            if ends:
                raise ends
    except Exit as e:
        exit_code = e.code
    assert exit_code == code


def test_error_message_also_names_host_that_was_skipped_as_unreachable():
    fleet_session = make_swarm_session()
    fleet_session.leave_out({"host2": HOST2_UNREACHABLE})
    with pytest.raises(Refused) as caught, report_unreachable_on_exit(fleet_session):
        raise Refused("there is no container web")
    assert str(caught.value) == "there is no container web\n  host2 was not asked: no answer"


@pytest.mark.parametrize(
    ("error", "is_advised"),
    [
        (errors.Unreachable("no route", host="web"), True),
        (errors.Unreachable("no route", host="jump"), False),
        (errors.LoginProblem("the password has expired", host="web"), False),
        (errors.HostKeyProblem("its key has changed", host="web"), False),
        (errors.SudoProblem("no sudo", host="web"), False),
        (errors.ConnectionProblem("it has hung up", host="web"), False),
        (errors.EngineSilent("the engine hangs", host="web"), False),
    ],
)
def test_removal_is_advised_only_where_nothing_answers(error, is_advised):
    assert advise_on_removal("web", error) == "`overweave remove-host web --dead`" * is_advised


def test_no_other_code_words_the_removal_of_a_dead_host():
    source = Path(errors.__file__).parents[1]
    advice = re.compile(r"`overweave remove-host [^`]*--dead")
    files = {str(f.relative_to(source)) for f in source.rglob("*.py") if advice.search(f.read_text())}
    # replace-host speaks of the former machine, which its user has declared dead.
    assert files == {"core/not_asked.py", "backends/cluster_store/obstacles.py"}
