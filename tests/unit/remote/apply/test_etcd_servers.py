"""Tests that a server is added to an etcd and removed from it, even if etcd refuses for a while."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock

from overweave.core.errors import DeadlineExceeded, StoreError
from overweave.core.parallel import Cancel
from overweave.remote.apply.fleet_context import StepContext
from overweave.remote.steps import AddMember, RemoveMember


class List:
    """An `EtcdStore` that takes nobody in or out the first times; ``loses``: it does, and does not say so."""

    def __init__(self, refuses=0, loses=False):
        self.urls = {"a1": "https://10.0.0.1:2380", "b2": "https://10.0.0.2:2380"}
        self.refuses, self.loses = refuses, loses
        self.asked = 0

    def members(self):
        return [{"id": id_, "peerURLs": [url]} for id_, url in self.urls.items()]

    def _turn(self):
        self.asked += 1
        if self.asked <= self.refuses:
            raise StoreError("etcd on host1: status 500: Internal Server Error")

    def _done(self):
        if self.loses:
            raise StoreError("etcd on host1: no answer")

    def add_member(self, url):
        self._turn()
        self.urls["new"] = url
        self._done()

    def remove_member(self, id_):
        self._turn()
        del self.urls[id_]
        self._done()


def change(step, store):
    world = StepContext({}, store, FakeClock(), Cancel(), lambda host, what: None)
    step.run(world)
    return store


ADD = AddMember("host1", "why", "host3", "10.0.0.3")
REMOVE = RemoveMember("host1", "why", "b2", "host2", "10.0.0.2:2380")


@pytest.mark.parametrize("how", [{}, {"refuses": 3}, {"loses": True}], ids=["at once", "later", "unheard"])
def test_it_is_done_once(how):
    assert list(change(ADD, List(**how)).urls.values())[2:] == ["https://10.0.0.3:2380"]
    assert list(change(REMOVE, List(**how)).urls) == ["a1"]


def test_what_is_so_already_is_not_asked_for():
    store = change(ADD, List())
    assert change(ADD, store).asked == 1
    change(REMOVE, store)
    assert change(REMOVE, store).asked == 2


def test_what_it_says_is_told_where_it_never_does():
    with pytest.raises(DeadlineExceeded) as caught:
        change(ADD, List(refuses=1000))
    assert str(caught.value) == (
        "after 30 s: etcd on host1: status 500: Internal Server Error\n"
        "  -> run `fab store-status`: all servers have to be alive, except one that is removed"
    )
