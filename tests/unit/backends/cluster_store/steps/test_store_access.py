"""Tests how agents and engines are granted access to the store."""

from __future__ import annotations

import pytest
from tests.contract.fakes import MANAGEMENT_TOKEN
from tests.unit.remote.test_apply import FakeFleet, capture_error

from overweave.backends.cluster_store.facts.credentials import AGENT_RULES, ENGINE_RULES, Credentials
from overweave.backends.cluster_store.steps.store_keys import TOKEN_WAIT_SECONDS, GrantAccess
from overweave.core.command import Secret
from overweave.core.errors import DeadlineExceeded

FLEET_CREDENTIALS = Credentials(Secret("key"), Secret("of-agents"), Secret("of-engines"), MANAGEMENT_TOKEN)


@pytest.fixture
def hosts(tmp_path):
    return FakeFleet(tmp_path)


def test_consul_acl_setup_authorizes_agent_and_docker_tokens_and_sets_gossip_key(hosts):
    for _ in range(2):
        hosts.do(GrantAccess("a", "why", FLEET_CREDENTIALS))
    assert hosts.store.admits(FLEET_CREDENTIALS.agent)
    assert hosts.store.admits(FLEET_CREDENTIALS.engine)
    assert hosts.store.key == FLEET_CREDENTIALS.gossip


def test_consul_acl_setup_times_out_when_consul_does_not_know_management_token(hosts):
    other = Credentials(
        FLEET_CREDENTIALS.gossip, FLEET_CREDENTIALS.agent, FLEET_CREDENTIALS.engine, Secret("another")
    )
    assert capture_error(lambda: hosts.do(GrantAccess("a", "why", other)), DeadlineExceeded) == (
        f"a: the store does not know its management token: not within {TOKEN_WAIT_SECONDS:g} s\n"
        "  -> see `docker logs consul` on its host"
    )
    assert not hosts.store.admits(FLEET_CREDENTIALS.agent)


def test_consul_acl_gives_docker_access_to_its_kv_prefix_and_agents_no_kv_access(hosts):
    assert "docker/" in ENGINE_RULES
    assert "key" not in AGENT_RULES
