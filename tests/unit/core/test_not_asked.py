"""A look goes on without hosts that don't answer, and says who they are and why."""

from __future__ import annotations

from dataclasses import replace

import pytest
from invoke.exceptions import Exit
from tests.unit.sessions import Fleet

from overweave.cli.session import marked
from overweave.core.errors import (
    ConnectionProblem,
    EngineError,
    EngineSilent,
    FleetError,
    Refused,
    SudoProblem,
    Unreachable,
)
from overweave.core.not_asked import NotAsked, all_needed, unanswered, unreached, were_not_asked
from overweave.core.parallel import Cancel, each
from overweave.overlay.gather import gather_facts
from overweave.overlay.status import summarize

GONE = ConnectionProblem("no answer", hint="is the host up?", host="host2")


def session(count=3, *, skip_unreachable=True):
    found = Fleet(count, backend="swarm", store={}).begin(managers=count).session()
    return replace(found, not_asked=NotAsked(found.fleet.names) if skip_unreachable else None)


def dies(its, name, after=0):
    """Let a host answer no more from some question on."""
    host, asked = its.hosts[name], []
    answers = host.ask

    def ask(*queries):
        asked.append(queries)
        if len(asked) > after:
            raise ConnectionProblem("no answer", hint="is the host up?", host=name)
        return answers(*queries)

    host.ask = ask


@pytest.mark.parametrize("after", [0, 1])
def test_a_host_that_dies_in_the_middle_is_left_out_and_named(after):
    its = session()
    dies(its, "host2", after)
    facts = its.read_only(
        lambda: (
            (gather_facts(its), its.hosts["host2"].ask())[0] if "host2" in its.hosts else gather_facts(its)
        )
    )
    assert (its.fleet.names, tuple(its.hosts), tuple(facts.hosts)) == (("host1", "host3"),) * 3
    assert its.not_asked.hosts == ("host1", "host2", "host3")
    assert [*its.not_asked.lines()] == [("host2", "no answer", "is the host up?")]


def test_a_run_that_needs_all_hosts_ends_there():
    its = session(skip_unreachable=False)
    dies(its, "host2")
    with pytest.raises(ConnectionProblem, match=r"^host2: no answer"):
        its.read_only(lambda: gather_facts(its))


def test_so_does_a_look_whose_hosts_are_all_gone():
    its = session(2)
    for name in its.fleet.names:
        dies(its, name)
    with pytest.raises(FleetError):
        its.read_only(lambda: gather_facts(its))


def test_what_failed_for_a_host_that_is_gone_is_done_again_whatever_it_was_called():
    its = session()
    dies(its, "host1")

    def ask_a_store():
        if "host1" in its.hosts:
            raise EngineError("the store does not answer")
        return its.fleet.names

    assert its.read_only(ask_a_store) == ("host2", "host3")


def test_an_error_of_hosts_that_answer_stays_one():
    its = session()
    with pytest.raises(Refused, match=r"^no$"):
        its.read_only(lambda: (_ for _ in ()).throw(Refused("no")))
    assert not its.not_asked


def test_an_engine_that_hangs_counts_as_a_host_that_does_not_answer():
    hangs, down = EngineSilent("it hangs", host="a"), EngineError("it is down", host="b")
    assert unanswered(FleetError([hangs, down, GONE])) == {"a": hangs, "host2": GONE}


@pytest.mark.parametrize(
    ("silent", "away", "carry"),
    [
        (("host1", "host2"), {"10.0.0.12", "10.0.0.99"}, ("host2",)),
        (("host1", "host2"), {"10.0.0.99"}, ()),
        (("host2",), {"10.0.0.99"}, ("host2",)),
        (("host2",), set(), ()),
    ],
)
def test_the_servers_of_the_store_among_them_are_named(silent, away, carry):
    missing = NotAsked(("host1", "host2", "host3")).without(
        dict.fromkeys(silent, GONE), {name: (f"10.0.0.1{name[-1]}", None) for name in silent}
    )
    assert missing.with_store(away).store == carry


def test_a_reason_that_is_somewhere_else_says_where():
    gone = {
        "host1": Unreachable("no answer", host="host1", hint="x"),
        "host2": Unreachable("no answer", host="jump host gate", hint="y"),
    }
    assert [*NotAsked(("host1", "host2"), gone).lines()] == [
        ("host1", "no answer", "x"),
        ("host2", "jump host gate: no answer", "y"),
    ]


def hang(its, *names):
    for name in names:
        its.hosts[name].engine.info = lambda: (_ for _ in ()).throw(EngineSilent("it hangs"))


def test_an_engine_that_hangs_is_left_out_and_stops_a_change():
    its = session()
    hang(its, "host2")
    assert tuple(its.read_only(lambda: gather_facts(its)).hosts) == ("host1", "host3")
    its = session(skip_unreachable=False)
    hang(its, "host2")
    with pytest.raises(EngineSilent, match=r"^host2: it hangs\n  -> it may be waiting for the swarm"):
        gather_facts(its)


def test_where_all_engines_hang_that_is_what_is_seen():
    """They wait for a store whose only server is off."""
    its = session(2)
    hang(its, "host1", "host2")
    facts = its.read_only(lambda: gather_facts(its))
    assert [host.engine for host in summarize(facts).hosts] == ["20.10.5+dfsg1 HANGS"] * 2


def connecting(**errors):
    def connect(name):
        if errors[name]:
            raise errors[name]

    return each(errors, connect, cancel=Cancel())


def test_a_run_that_changes_hosts_says_how_it_goes_without_the_silent_one():
    with pytest.raises(Unreachable) as caught:
        all_needed(connecting(host1=None, host2=Unreachable("no answer"), host3=None))
    assert str(caught.value) == (
        "host2: no answer\n"
        "  nothing was changed: this command needs all of its hosts\n"
        "  -> to go on without host2, use -H host1,host3\n"
        "  -> if host2 is gone for good: `fab remove-host host2 --dead`"
    )


def test_a_host_that_is_up_and_lets_nobody_in_is_not_to_be_left_out():
    with pytest.raises(SudoProblem) as caught:
        all_needed(connecting(host1=None, host2=SudoProblem("no sudo", hint="install it")))
    assert str(caught.value) == "host2: no sudo\n  -> install it"


def test_who_reaches_nobody_is_told_no_way_without_them():
    outcome = connecting(host1=ConnectionProblem("no answer"))
    for call in (all_needed, unreached):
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
def test_they_are_told_in_a_sentence(hosts, words):
    assert were_not_asked(hosts) == words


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
def test_the_exit_code_is_that_of_what_is_worse(ends, missing, code):
    its = session()
    if missing:
        its.leave_out({"host2": GONE})
    found = 0
    try:
        with marked(its):
            if ends:
                raise ends
    except Exit as e:
        found = e.code
    assert found == code


def test_an_error_behind_which_a_missing_host_may_be_names_it():
    its = session()
    its.leave_out({"host2": GONE})
    with pytest.raises(Refused) as caught, marked(its):
        raise Refused("there is no container web")
    assert str(caught.value) == "there is no container web\n  host2 was not asked: no answer"
