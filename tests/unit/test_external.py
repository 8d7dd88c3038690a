"""A store that somebody else runs: how it looks from a host, and what is refused for it."""

from __future__ import annotations

import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeHost, FakeStore
from tests.golden.site import Site, inventory_of

from overweave.backends.cluster_store.backup import restore as store_look
from overweave.backends.cluster_store.preflight import external_store
from overweave.core.errors import Refused, StoreError
from overweave.core.model import Access, Fleet, Host, Store
from overweave.overlay.preflight.needed_ports import GOSSIP, needs
from overweave.overlay.status import summarize
from overweave.remote.facts.engine_proxy import EngineProxy
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store.external import External, gather_external_store

THEIRS = Store(external="10.9.9.9", port=8501)
GOOD = External("", "10.9.9.9:8300", "1.8.7")


@pytest.fixture
def host(tmp_path):
    made = FakeHost(Host("a", Access("10.0.0.1")), tmp_path)
    made.listens["10.9.9.9", 8501] = lambda: socket.socketpair()[0]
    return made


class Closed(FakeStore):
    def agent(self):
        raise StoreError("403 Forbidden")

    sessions = agent


class Private(FakeStore):
    agent = Closed.agent


def test_how_it_looks_from_a_host(host):
    assert gather_external_store(host, FakeStore(), THEIRS) == External("", "127.0.0.1:8300", "1.8.7")
    assert gather_external_store(host, Private(), THEIRS) == External("", "127.0.0.1:8300")
    assert gather_external_store(host, FakeStore(up=False), THEIRS) == External()
    assert gather_external_store(host, Closed(), THEIRS) == External(
        "", "127.0.0.1:8300", "", "403 Forbidden"
    )
    (host.root / "shown").write_text("Environment=HTTP_PROXY=http://10.0.0.8:3128\n")
    assert gather_external_store(host, FakeStore(), THEIRS).proxy == EngineProxy("http://10.0.0.8:3128")
    host.listens.clear()
    assert gather_external_store(host, FakeStore(), THEIRS) == External(
        "no connection to 10.9.9.9 port 8501 from the host: refused"
    )


def found(store=THEIRS, **seen):
    facts = FleetFacts(Fleet((), store=store), {}, external=seen)
    return [(f.host, str(f.refusal())) for f in external_store.reached(facts)]


def test_one_that_is_as_it_should_be_is_not_spoken_of():
    assert found(a=GOOD, b=GOOD) == []
    assert found() == []


@pytest.mark.parametrize(
    ("seen", "said"),
    [
        (
            External("no connection"),
            "b: it does not reach the Consul at 10.9.9.9:8501: no connection: an engine without its store "
            "has no overlay networks (moby#18841)\n  -> open TCP 8501 from b to 10.9.9.9, or correct `store: "
            "external:`",
        ),
        (
            External(),
            "b: what answers at 10.9.9.9:8501 is no Consul, or has no leader: an engine without its store "
            "has no overlay networks (moby#18841)\n"
            "  -> `consul operator raft list-peers -http-addr=10.9.9.9:8501` shows its servers",
        ),
        (
            External("", "10.9.9.9:8300", "", "403"),
            "b: the Consul at 10.9.9.9:8501 refuses to show its keys and sessions: 403: an engine without "
            "its store has no overlay networks (moby#18841)\n  -> let engines read and write keys under "
            "docker/, and sessions",
        ),
        (
            replace(GOOD, proxy=EngineProxy("http://10.0.0.8:3128", ("localhost", "10.1.0.0/16"))),
            "b: its engine would go to the Consul at 10.9.9.9:8501 through a proxy, http://10.0.0.8:3128: "
            "the proxy is set in docker.service, and the engine would not register (moby#23666)\n  -> `mkdir "
            "-p /etc/systemd/system/docker.service.d; printf "
            "'[Service]\\nEnvironment=NO_PROXY=localhost,10.1.0.0/16,10.9.9.9\\n' > "
            "/etc/systemd/system/docker.service.d/zz-no-proxy.conf; systemctl daemon-reload`, then "
            "`fab deploy-overlay`",
        ),
    ],
)
def test_what_engines_could_not_use_is_refused(seen, said):
    assert found(a=GOOD, b=seen) == [("b", said)]


def test_agents_on_loopback_are_one_store_if_they_have_one_leader():
    agents = Store(external="127.0.0.1")
    assert found(agents, a=GOOD, b=GOOD) == []
    ((_, two),) = found(agents, a=GOOD, b=External("", "10.9.9.8:8300", "1.8.7"))
    assert two.startswith("hosts see different leaders at 127.0.0.1:8500: 10.9.9.8:8300, 10.9.9.9:8300")
    ((host, none),) = found(agents, a=GOOD, b=External("no connection"))
    assert (host, none.partition("\n  -> ")[2]) == (
        "b",
        "start its Consul agent (`systemctl start consul`), or correct `store: external:`",
    )


def test_two_of_one_address_are_refused():
    assert found(a=GOOD, b=External("", "10.9.9.8:8300", "1.8.7")) == [
        (
            "",
            "hosts see different leaders at 10.9.9.9:8501: 10.9.9.8:8300, 10.9.9.9:8300: these are different "
            "stores, and engines with different stores are in different overlays\n"
            "  -> give an address in `store: external:` that leads to the same Consul from every host",
        )
    ]


def test_nothing_of_it_is_needed_between_the_hosts_and_status_says_where_it_is():
    site = Site(inventory_of(3) | {"store": {"external": "10.9.9.9:8501"}})
    assert needs(site.facts()) == GOSSIP
    assert (site.fleet.servers, site.fleet.agents) == ((), ())
    assert summarize(site.facts()).store.startswith("Consul at 10.9.9.9:8501, leader 10.9.9.9:8300")


def test_it_is_not_put_back_to_a_backup():
    with pytest.raises(Refused) as caught:
        store_look.make_restore(SimpleNamespace(fleet=Fleet((), store=THEIRS)), None)
    assert str(caught.value) == (
        "the Consul at 10.9.9.9:8501 is an external one, and has more than this overlay\n"
        "  -> whoever runs it can use `consul snapshot restore`; to write only lost records of overlays, "
        "run `fab store-rebuild`"
    )
