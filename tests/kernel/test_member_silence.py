"""A member without a health check is not well just because its container runs."""

import contextlib
import socket
import time

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.containers import PAST
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.test_member_health import plan_stop
from tests.kernel.test_member_turns import Quorum, replace_in_turns
from tests.kernel.test_member_upkeep import list_dangers, plan_restart, propose

from overweave.core.errors import OverweaveError
from overweave.operations.maintenance import Reboot

pytestmark = pytest.mark.kernel


class Listeners(Quorum):
    """These members listen from their start, unless they are among the ``mute`` ones."""

    def begin(self, sockets, mute=()):
        self.sockets, self.listeners, self.mute = sockets, {}, {*mute}
        KINDS["overlay"](NETWORK).add_hosts(self.hosts)
        for host in self.hosts:
            host.engine.on_start = lambda c, former=host.engine.on_start: (former(c), self._listen(c))
        return self.start(" ".join(f"--place={n}={h}" for n, h in zip(self.names, "abc", strict=True)))

    def write_version(self, version, others=None, **more):
        super().write_version(version, others, healthcheck={"disable": True}, **more)

    def _listen(self, container):
        if container.service not in self.mute:
            with container.sandbox.entered():
                server = socket.create_server(("", 8000))
            self.listeners[container.service] = self.sockets.enter_context(server)

    def end_last_server(self, started=PAST):
        self.listeners[self.names[-1]].close()
        self.find(self.c, self.names[-1]).started = started
        self.cluster.forget()


@pytest.fixture
def begin(project_hosts, tmp_path):
    with contextlib.ExitStack() as sockets:
        yield lambda *names, mute=(): Listeners(project_hosts, tmp_path / "shop", names).begin(sockets, mute)
    for host in project_hosts:
        host.engine.on_start = lambda container: None


def test_every_stop_beside_a_member_that_no_longer_listens_is_a_risk(begin):
    members = begin("m1", "m2", "m3")
    members.end_last_server()
    members.write_version(2)
    plans = (
        members.plan("m1").plan,
        plan_restart(members, "m1"),
        plan_stop(members, "m1"),
        propose(members, Reboot, "a").plan,
    )
    assert [*map(list_dangers, plans)] == [["m1 on a (without m3 on c)"]] * len(plans)


def test_member_that_no_longer_listens_is_replaced_first(begin):
    members = begin("m1", "m2", "m3")
    members.end_last_server()
    members.write_version(2)
    members.type("up --watch-for=0")
    assert members.cluster.events == replace_in_turns("m3@c", "m1@a", "m2@b")


def test_no_other_member_stops_if_a_restart_does_not_cure_it(begin):
    members = begin("m1", "m2", "m3")
    members.end_last_server()
    members.mute.add("m3")
    with pytest.raises(OverweaveError, match="service m3 listens on no port"):
        tool.run_steps(members.hosts, plan_restart(members).steps)
    assert not {"stop m1@a", "stop m2@b"}.intersection(members.cluster.events)


def test_member_that_has_just_started_is_awaited(begin):
    members = begin("m1", "m2", "m3")
    members.end_last_server(started=time.time() - 2)
    plan = plan_restart(members, "m1")
    assert list_dangers(plan) == []
    with pytest.raises(OverweaveError, match="service m3 listens on no port"):
        tool.run_steps(members.hosts, plan.steps)
    assert members.cluster.events == []


def test_member_of_another_name_must_listen_only_if_it_has_before(begin):
    members = begin("m1", "m2", "arbiter")
    members.write_version(2)
    members.type("up --watch-for=0")
    members.end_last_server()
    assert list_dangers(plan_stop(members, "m1")) == ["m1 on a (without arbiter on c)"]


@pytest.mark.parametrize("mute", [["worker"], ["m1", "m2", "worker"]])
def test_member_that_has_never_listened_is_well(begin, mute):
    members = begin("m1", "m2", "worker", mute=mute)
    members.find(members.c, "worker").started = PAST
    assert list_dangers(plan_stop(members, "m1")) == []
