"""The unit of a store that runs as a service."""

from __future__ import annotations

from overweave.backends.cluster_store.agent_steps import render_consul_unit
from overweave.backends.cluster_store.facts.service import StoreService
from overweave.backends.cluster_store.stores import consul
from overweave.core.model import Store

SERVICE_FACTS = StoreService("/usr/local/bin/consul")


def make_config(**more):
    return consul.render_config(
        Store(run_as="service", **more), address="10.0.0.1", servers=["10.0.0.1", "10.0.0.2"], server=True
    )


def test_unit_runs_sandboxed_consul_before_docker():
    text, digest = render_consul_unit(SERVICE_FACTS, make_config())
    for line in (
        "Before=docker.service",
        f"Environment=OVERWEAVE_SPEC={digest}",
        "ExecStart=/usr/local/bin/consul agent -ui -config-file=/etc/overweave/consul.json "
        "-config-file=/etc/overweave/consul-secrets.json -data-dir=/var/lib/overweave/consul",
        "Restart=always",
        "StateDirectory=overweave/consul",
        "ProtectSystem=strict",
        "CapabilityBoundingSet=",
        "NoNewPrivileges=yes",
    ):
        assert f"\n{line}\n" in text, line
    assert "Requires" not in text, "an engine starts without its store, too"


def test_unit_digest_depends_on_settings_and_binary_but_not_server_list():
    _, digest = render_consul_unit(SERVICE_FACTS, make_config())
    assert render_consul_unit(SERVICE_FACTS, make_config(options={"log_level": "warn"}))[1] != digest
    assert render_consul_unit(StoreService("/usr/bin/consul"), make_config())[1] != digest
    more = consul.render_config(
        Store(run_as="service"), address="10.0.0.1", servers=["10.0.0.1", "10.0.0.3"], server=True
    )
    assert render_consul_unit(SERVICE_FACTS, more)[1] == digest


def test_consul_config_is_identical_for_container_and_service():
    settings = {"address": "10.0.0.1", "servers": ["10.0.0.1"], "server": True}
    assert consul.render_config(Store(), **settings) == consul.render_config(
        Store(run_as="service"), **settings
    )
