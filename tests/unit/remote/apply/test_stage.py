"""Tests which steps of a stage are announced, and for which hosts."""

from tests.contract.fakes import FakeEngine
from tests.unit.remote.test_apply import FakeFleet

from overweave.remote.steps import ProvideImage, RunContainer, StartContainers


def test_step_that_hosts_share_is_announced_for_all_and_bookkeeping_for_none(tmp_path):
    hosts = FakeFleet(tmp_path)
    for name in "ab":
        hosts[name].engine = FakeEngine(name, registry=["x:1"])
    hosts.stages(
        [ProvideImage(name, "why", "x:1") for name in "ab"],
        [RunContainer(name, "why", "web", {"Image": "x:1"}) for name in "ab"],
        [StartContainers(name, "why", ("web",)) for name in "ab"],
    )
    assert [(text, [*text.announced_hosts]) for host, text in hosts.said if host == "b"] == [
        ("pull image x:1", ["a", "b"]),
        ("run container web from x:1", []),
        ("start web", ["a", "b"]),
    ]
