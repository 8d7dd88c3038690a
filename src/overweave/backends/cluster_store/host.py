"""What a host with a cluster store needs: files, flags for its engine, and its part of the store. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from posixpath import basename

from overweave.core.command import Secret
from overweave.core.model import Fleet
from overweave.core.render import render_template
from overweave.fleet.interface.advertise import Advertise
from overweave.network.engines.restarts import make_restart_step
from overweave.network.planning.network import remove_anchors
from overweave.network.planning.planner import record_first_state
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import AwaitLeader, RemoveFile, Step, WriteFile, WriteSecret

from . import agent_steps, drop_in, store_agent
from .certificates import CertificateSpec, compute_fingerprint
from .facts.cluster import ClusterFacts, has_engine_without_token
from .facts.credentials import (
    CA_FILE,
    ENGINE_ENV_FILE,
    OPERATOR_TOKEN_FILE,
    render_engine_env_file,
    render_operator_token_file,
    render_secrets_file,
)
from .host_facts import StoreHost
from .steps.store_program import RELOAD_STORE_SCRIPT
from .stores import consul, etcd


def compute_heartbeat_and_ttl(host_count: int) -> tuple[int, int]:
    """Return the seconds between heartbeats, and the seconds until the store forgets a silent engine.

    2 and 20 are the shortest that work with Consul: it refuses sessions under 10 s, and the engine asks for
    half the TTL (measured). In a larger fleet the heartbeats are slower, so that the store gets about 16 a
    second.
    """
    heartbeat = max(2, min(20, -(-host_count // 16)))
    return heartbeat, max(20, 6 * heartbeat)


def build_cluster_flags(fleet: Fleet, servers: Sequence[str], advertise: Advertise) -> tuple[str, ...]:
    """Return the engine's flags for the cluster store. ``servers`` are the addresses of the store's servers.

    An engine takes only one address of Consul. If there are several servers, it uses the agent on its own
    host.
    """
    heartbeat, ttl = compute_heartbeat_and_ttl(len(fleet.hosts))
    port = fleet.store.https_port if fleet.https else fleet.store.port
    if fleet.store.is_etcd:
        url = etcd.format_store_url(servers, port)
    else:
        address = consul.LOOPBACK if len(fleet.servers) > 1 else servers[0]
        url = consul.format_store_url(fleet.store.external or address, port)
    # If one of the three is missing, the engine uses none of them, and reports no error.
    files = ("kv.cacertfile", "kv.certfile", "kv.keyfile") if fleet.https else ()
    return (
        f"--cluster-store={url}",
        f"--cluster-advertise={advertise.flag}",
        f"--cluster-store-opt=discovery.heartbeat={heartbeat}",
        f"--cluster-store-opt=discovery.ttl={ttl}",
        *(f"--cluster-store-opt={name}={consul.TLS}" for name in files),
    )


def plan_engine_configuration(
    host: HostFacts,
    wanted_flags: tuple[str, ...],
    facts: FleetFacts,
    advertise: Advertise,
    certificate: Secret | None,
    *,
    store_is_new: bool,
) -> tuple[list[Step], list[Step]]:
    """Return two lists of steps for a host: those that write ``wanted_flags`` to Docker's systemd drop-in,
    and those that restart Docker if needed.

    ``certificate`` is the TLS certificate that Docker should present to the store. ``store_is_new`` forces
    a restart, so that Docker forgets what it knew of a lost store.
    """
    assert isinstance(host.unit, DockerUnit)
    files = record_first_state(host)
    content = render_template(
        "backends/cluster_store/docker.service.conf.j2",
        exec_start=host.unit.exec_start,
        flags=wanted_flags,
        environment=ENGINE_ENV_FILE,
    )
    if host.unit.drop_in != content:
        why = "the cluster flags differ" if host.unit.drop_in else "the engine needs the cluster flags"
        files.append(drop_in.plan_drop_in_write(host, host.unit, why, content))
    elif host.unit.overridden_by and not host.unit.always_overridden:
        why = f"{basename(host.unit.overridden_by)} overrides the cluster flags"
        files.append(drop_in.plan_drop_in_write(host, host.unit, why, content))
    cluster = facts.part(ClusterFacts)
    store = cluster.led_store
    reasons = {
        "the engine is down": not host.running,
        "the running engine does not have the flags": not set(wanted_flags) <= set(host.unit.arguments),
        "its unit changed": host.unit.drop_in != content,
        "the running engine does not have its token for the store": (
            cluster.credentials and host.part(StoreHost).credentials.running != cluster.credentials.engine
        ),
        "the running engine does not have its certificate for the store": (
            certificate
            and host.part(StoreHost).credentials.certificate
            != _compute_client_fingerprint(facts.fleet, certificate)
        ),
        "its store is gone with all data, and it would go on with what it remembers of it": store_is_new,
        f"threads of it are stuck in a network namespace that is gone: {host.unit.stray_threads} "
        "(moby#39036)": host.unit.stray_threads,
        "the engine is not registered in the store": store and advertise.node not in store.nodes,
        "the engine takes no part in the gossip": store and host.name not in facts.views,
    }
    why = next((reason for reason, applies in reasons.items() if applies), "")
    if not why:
        return files, []
    steps: list[Step] = []
    if store_is_new:
        # A starting engine waits 60 s for a container whose network is gone (measured).
        steps += remove_anchors(replace(facts, hosts={host.name: host}), "its network is gone")
    step = make_restart_step(host.name, why, host.engine)
    if host.advertised not in ("", advertise.address):
        peers = {name: str(view.address) for name, view in facts.views.items() if name != host.name}
        step = replace(step, former=host.advertised, peers=peers)
    return files, [*steps, step]


def render_store_config(facts: FleetFacts, advertise: Mapping[str, Advertise], host: str) -> str:
    """Return the text of a host's configuration file for etcd or Consul."""
    fleet = facts.fleet
    if fleet.store.is_etcd:
        servers = {name: advertise[name].address for name in fleet.servers}
        return etcd.render_config(fleet.store, name=host, servers=servers)
    return consul.render_config(
        fleet.store,
        address=advertise[host].address,
        servers=[advertise[name].address for name in fleet.servers],
        server=host in fleet.servers,
        strangers=facts.derive(has_engine_without_token),
    )


def plan_store_config_write(host: HostFacts, wanted: str) -> list[Step]:
    """Return the step that writes the store's configuration file if it differs from ``wanted``, which comes
    from `render_store_config`."""
    if host.part(StoreHost).store_config == wanted:
        return []
    why = "the store's settings have changed" if host.part(StoreHost).store_config else "the store reads it"
    path = etcd.CONFIG if etcd.is_etcd_config(wanted) else consul.CONFIG
    return [WriteFile(host.name, why, path, wanted, host.part(StoreHost).store_config, new_folder=True)]


def plan_store_run(facts: FleetFacts, host: HostFacts, config: str) -> tuple[list[Step], list[Step]]:
    """Return the steps that run a host's store server or agent, and those that wait for a leader."""
    if not store_agent.can_inspect_agent(facts.fleet, host):
        return [], []
    cluster = facts.part(ClusterFacts)
    has_other_secrets = bool(cluster.credentials) and _has_outdated_secrets(facts, host)
    if run := agent_steps.plan_store_agent(facts.fleet, host, config, force_restart=has_other_secrets):
        return run, [AwaitLeader(host.name, "the engines need a store that answers")]
    if cluster.store and not cluster.store.leader:
        return [], [AwaitLeader(host.name, "the store runs and has no leader")]
    return [], []


def issue_host_certificate(facts: FleetFacts, host: HostFacts, address: str) -> Secret | None:
    """Return the text that a host's certificate file should have, or None if the fleet issues no
    certificates."""
    fleet = facts.fleet
    cluster = facts.part(ClusterFacts)
    if cluster.issuer is None:
        return None
    is_server = host.name in fleet.servers and not fleet.store.is_etcd
    server = consul.format_tls_server_name(fleet.store) if is_server else ""
    # Engines trust the CA that they read at their start, so a single server waits for them.
    wait_for_engines = (
        fleet.https
        and fleet.servers == (host.name,)
        and not _do_engines_use_fleet_ca(facts, ignored_host=host.name)
    )
    return cluster.issuer.file(CertificateSpec(host.name, address, server), later=wait_for_engines)


def plan_certificate_write(fleet: Fleet, host: HostFacts, wanted: Secret | None) -> list[Step]:
    """Return the step that writes a host's certificate file if it differs, or if other users can read it.
    ``wanted`` comes from `issue_host_certificate`."""
    current = host.part(StoreHost).credentials.files.get(consul.TLS)
    if wanted is None or (current == wanted and consul.TLS not in host.part(StoreHost).credentials.exposed):
        return []
    why = "users other than root can read it"
    if current is None:
        why = "agents and engines authenticate each other with certificates"
    elif current != wanted:
        same = compute_fingerprint(current.reveal()) == compute_fingerprint(wanted.reveal())
        why = "its CA differs from the fleet's" if same else "it needs another certificate"
    # etcd reads its certificate for each connection.
    reload = not fleet.store.is_etcd and (current is not None or store_agent.find_agent(host) is not None)
    return [
        WriteSecret(
            host.name,
            why,
            consul.TLS,
            wanted,
            current is not None,
            new_folder=True,
            reload=RELOAD_STORE_SCRIPT if reload else "",
        )
    ]


def plan_credential_writes(facts: FleetFacts, host: HostFacts, certificate: Secret | None) -> list[Step]:
    """Return the steps that write the tokens and keys which Docker and the store need on a host, and
    remove unneeded credential files.

    ``certificate`` is the host's TLS certificate; only its fingerprint is written here.
    """
    fleet = facts.fleet
    cluster = facts.part(ClusterFacts)
    if cluster.credentials is None and not fleet.store.is_etcd:
        return []
    wanted = {
        ENGINE_ENV_FILE: render_engine_env_file(
            cluster.credentials, _compute_client_fingerprint(fleet, certificate)
        )
    }
    if host.name in fleet.agents and cluster.credentials:
        wanted[consul.SECRETS] = render_secrets_file(cluster.credentials, server=host.name in fleet.servers)
    if (
        host.name in fleet.servers
        and cluster.credentials
        and (token := render_operator_token_file(cluster.credentials))
    ):
        wanted[OPERATOR_TOKEN_FILE] = token
    if host.name in fleet.servers and cluster.issuer:
        wanted[CA_FILE] = cluster.issuer.authority.text
        if fleet.store.is_etcd:
            wanted[etcd.TRUSTED_CA_FILE] = cluster.issuer.ca_bundle
    steps: list[Step] = [
        RemoveFile(host.name, "this host has no server of the store", path)
        for path in host.part(StoreHost).credentials.files
        if path not in wanted and path != consul.TLS
    ]
    for path, text in wanted.items():
        exists = path in host.part(StoreHost).credentials.files
        if host.part(StoreHost).credentials.files.get(path) != text:
            why = "it is not what the fleet has" if exists else "only hosts that have it can use the store"
        elif path in host.part(StoreHost).credentials.exposed:
            why = "users other than root can read it"
        else:
            continue
        steps.append(WriteSecret(host.name, why, path, text, exists, new_folder=True))
    return steps


def has_non_store_containers(host: HostFacts) -> bool:
    """Return whether the host has any container besides Overweave's Consul or etcd."""
    return any(c.name not in (consul.CONTAINER, etcd.CONTAINER) for c in host.containers)


def has_no_store(host: HostFacts) -> bool:
    """Return whether it is certain that a host has neither a store nor a store's data."""
    return host.running and store_agent.find_agent(host) is None and not store_agent.has_data(host)


def _has_outdated_secrets(facts: FleetFacts, host: HostFacts) -> bool:
    """Return whether the host's Consul secrets file differs from the fleet's current tokens and keys."""
    cluster = facts.part(ClusterFacts)
    assert cluster.credentials is not None
    wanted = render_secrets_file(cluster.credentials, server=host.name in facts.fleet.servers)
    return host.part(StoreHost).credentials.files.get(consul.SECRETS) != wanted


def _do_engines_use_fleet_ca(facts: FleetFacts, *, ignored_host: str) -> bool:
    """Return whether every other running engine that presents a certificate to the store has it from the
    fleet's CA."""
    cluster = facts.part(ClusterFacts)
    assert cluster.issuer is not None
    fleet_fingerprints = cluster.issuer.shown
    return all(
        not host.part(StoreHost).credentials.certificate
        or host.part(StoreHost).credentials.certificate in fleet_fingerprints
        for name, host in facts.hosts.items()
        if name != ignored_host
    )


def _compute_client_fingerprint(fleet: Fleet, certificate: Secret | None) -> str:
    """Return the fingerprint of the certificate that an engine presents to the store, or "" without HTTPS."""
    return compute_fingerprint(certificate.reveal()) if certificate and fleet.https else ""
