"""What `doctor` says of a member that a host's guard does not list."""

from types import SimpleNamespace

import pytest

from overweave.checks.doctor.guard import _judge_guard
from overweave.core.findings import Severity
from overweave.remote.facts.installed.guard import MEMBERS_FILE, GuardFacts, Members


@pytest.mark.parametrize(("senders", "severity"), [((), Severity.ERROR), (("10.0.0.2",), Severity.WARNING)])
def test_only_a_member_that_the_guard_has_not_admitted_by_itself_is_dropped(senders, severity):
    files = {MEMBERS_FILE: Members(addresses=frozenset(["10.0.0.1"])).text()}
    host = SimpleNamespace(name="a", guard=GuardFacts(files, senders=frozenset(senders)))
    found = _judge_guard(host, {"10.0.0.1": "a", "10.0.0.2": "b"})
    assert (found.severity, "drops" in found.matters) == (severity, severity is Severity.ERROR)
