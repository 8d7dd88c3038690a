"""A host that is declared dead is refused if its own sshd answers."""

from types import SimpleNamespace

import fabric
import pytest
from tests.unit.sessions import FakeSessionFleet

from overweave.cli.execution.session import refuse_if_alive
from overweave.core.errors import HostKeyProblem, LoginProblem, Refused, SudoProblem, Unreachable
from overweave.fleet import session


def declare_dead(monkeypatch, error):
    def connect(*_):
        raise error

    monkeypatch.setattr(session, "connect", connect)
    fleet = FakeSessionFleet(2).session().fleet
    context = SimpleNamespace(config=fabric.Config(lazy=True))
    refuse_if_alive(context, fleet, fleet.host("host2"), lambda *_: None, hint="leave --dead out")


@pytest.mark.parametrize("kind", [LoginProblem, SudoProblem])
def test_host_that_refuses_the_login_or_sudo_is_not_dead(monkeypatch, kind):
    with pytest.raises(Refused, match="the host is not dead"):
        declare_dead(monkeypatch, kind("refused", host="host2"))


@pytest.mark.parametrize("kind", [Unreachable, HostKeyProblem])
def test_silent_address_or_another_machine_there_counts_as_dead(monkeypatch, kind):
    assert declare_dead(monkeypatch, kind("no", host="host2")) is None
