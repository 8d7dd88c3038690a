"""Tests the facts that hosts gather about an external store, and what is refused for such a store."""

from __future__ import annotations

import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.contract.fakes import FakeHost, FakeStore
from tests.golden.site import Site, inventory_of

from overweave.backends.cluster_store.backup import restore as store_look
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.facts.engine_proxy import EngineProxy
from overweave.backends.cluster_store.facts.external import ExternalStoreFacts, gather_external_store
from overweave.backends.cluster_store.preflight import external_store
from overweave.checks.status import summarize
from overweave.core.errors import Refused, StoreError
from overweave.core.model import Access, Fleet, Host, Store
from overweave.network.driver.data_path import GOSSIP
from overweave.network.required_ports import list_required_ports
from overweave.remote.facts.fleet import FleetFacts

EXTERNAL_STORE = Store(external="10.9.9.9", port=8501)
HEALTHY_FACTS = ExternalStoreFacts("", "10.9.9.9:8300", "1.8.7")


@pytest.fixture
def host(tmp_path):
    fake_host = FakeHost(Host("a", Access("10.0.0.1")), tmp_path)
    fake_host.listens["10.9.9.9", 8501] = lambda: socket.socketpair()[0]
    return fake_host


class AccessDeniedStore(FakeStore):
    def agent(self):
        raise StoreError("403 Forbidden")

    sessions = agent


class AgentInfoDeniedStore(FakeStore):
    agent = AccessDeniedStore.agent


def test_external_store_facts_report_leader_version_proxy_and_errors(host):
    assert gather_external_store(host, FakeStore(), EXTERNAL_STORE) == ExternalStoreFacts(
        "", "127.0.0.1:8300", "1.8.7"
    )
    assert gather_external_store(host, AgentInfoDeniedStore(), EXTERNAL_STORE) == ExternalStoreFacts(
        "", "127.0.0.1:8300"
    )
    assert gather_external_store(host, FakeStore(up=False), EXTERNAL_STORE) == ExternalStoreFacts()
    assert gather_external_store(host, AccessDeniedStore(), EXTERNAL_STORE) == ExternalStoreFacts(
        "", "127.0.0.1:8300", "", "403 Forbidden"
    )
    (host.root / "shown").write_text("Environment=HTTP_PROXY=http://10.0.0.8:3128\n")
    assert gather_external_store(host, FakeStore(), EXTERNAL_STORE).proxy == EngineProxy(
        "http://10.0.0.8:3128"
    )
    host.listens.clear()
    assert gather_external_store(host, FakeStore(), EXTERNAL_STORE) == ExternalStoreFacts(
        "no connection to 10.9.9.9 port 8501 from the host: refused"
    )


def list_refusals(store=EXTERNAL_STORE, **seen):
    facts = FleetFacts(Fleet((), store=store), {}).with_part(ClusterFacts, external=seen)
    return [(f.host, str(f.refusal())) for f in external_store.check_reachable(facts)]


def test_healthy_external_store_has_no_findings():
    assert list_refusals(a=HEALTHY_FACTS, b=HEALTHY_FACTS) == []
    assert list_refusals() == []


@pytest.mark.parametrize(
    ("seen", "said"),
    [
        (
            ExternalStoreFacts("no connection"),
            "b: it does not reach the Consul at 10.9.9.9:8501: no connection: an engine without its store "
            "has no overlay networks (moby#18841)\n  -> open TCP 8501 from b to 10.9.9.9, or correct `store: "
            "external:`",
        ),
        (
            ExternalStoreFacts(),
            "b: what answers at 10.9.9.9:8501 is no Consul, or has no leader: an engine without its store "
            "has no overlay networks (moby#18841)\n"
            "  -> `consul operator raft list-peers -http-addr=10.9.9.9:8501` shows its servers",
        ),
        (
            ExternalStoreFacts("", "10.9.9.9:8300", "", "403"),
            "b: the Consul at 10.9.9.9:8501 refuses to show its keys and sessions: 403: an engine without "
            "its store has no overlay networks (moby#18841)\n  -> let engines read and write keys under "
            "docker/, and sessions",
        ),
        (
            replace(HEALTHY_FACTS, proxy=EngineProxy("http://10.0.0.8:3128", ("localhost", "10.1.0.0/16"))),
            "b: its engine would go to the Consul at 10.9.9.9:8501 through a proxy, http://10.0.0.8:3128: "
            "the proxy is set in docker.service, and the engine would not register (moby#23666)\n  -> `mkdir "
            "-p /etc/systemd/system/docker.service.d; printf "
            "'[Service]\\nEnvironment=NO_PROXY=localhost,10.1.0.0/16,10.9.9.9\\n' > "
            "/etc/systemd/system/docker.service.d/zz-no-proxy.conf; systemctl daemon-reload`, then "
            "`overweave deploy-overlay`",
        ),
    ],
)
def test_unusable_external_store_is_refused_with_fix(seen, said):
    assert list_refusals(a=HEALTHY_FACTS, b=seen) == [("b", said)]


def test_loopback_consul_agents_must_be_reachable_and_share_leader():
    agents = Store(external="127.0.0.1")
    assert list_refusals(agents, a=HEALTHY_FACTS, b=HEALTHY_FACTS) == []
    ((_, two),) = list_refusals(agents, a=HEALTHY_FACTS, b=ExternalStoreFacts("", "10.9.9.8:8300", "1.8.7"))
    assert two.startswith("hosts see different leaders at 127.0.0.1:8500: 10.9.9.8:8300, 10.9.9.9:8300")
    ((host, none),) = list_refusals(agents, a=HEALTHY_FACTS, b=ExternalStoreFacts("no connection"))
    assert (host, none.partition("\n  -> ")[2]) == (
        "b",
        "start its Consul agent (`systemctl start consul`), or correct `store: external:`",
    )


def test_different_leaders_at_same_store_address_are_refused():
    assert list_refusals(a=HEALTHY_FACTS, b=ExternalStoreFacts("", "10.9.9.8:8300", "1.8.7")) == [
        (
            "",
            "hosts see different leaders at 10.9.9.9:8501: 10.9.9.8:8300, 10.9.9.9:8300: these are different "
            "stores, and engines with different stores are in different overlays\n"
            "  -> give an address in `store: external:` that leads to the same Consul from every host",
        )
    ]


def test_external_store_needs_no_store_ports_and_appears_in_status():
    site = Site(inventory_of(3) | {"store": {"external": "10.9.9.9:8501"}})
    assert list_required_ports(site.facts()) == GOSSIP
    assert (site.fleet.servers, site.fleet.agents) == ((), ())
    assert summarize(site.facts()).store.startswith("Consul at 10.9.9.9:8501, leader 10.9.9.9:8300")


def test_restore_refuses_external_store():
    with pytest.raises(Refused) as caught:
        store_look.prepare_store_restore(SimpleNamespace(fleet=Fleet((), store=EXTERNAL_STORE)), None)
    assert str(caught.value) == (
        "the Consul at 10.9.9.9:8501 is an external one, and has more than this overlay\n"
        "  -> whoever runs it can use `consul snapshot restore`; to write only lost records of overlays, "
        "run `overweave store-rebuild`"
    )
