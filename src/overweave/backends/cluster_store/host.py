"""What a host with a cluster store needs: files, flags for its engine, and its part of the store. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from posixpath import basename

from overweave.core.command import Secret
from overweave.core.model import Fleet
from overweave.core.render import render
from overweave.overlay.addresses import Advertise
from overweave.overlay.network import remove_anchors
from overweave.overlay.planner import record_first_state
from overweave.overlay.restarts import restart
from overweave.remote.certificates import Wanted, fingerprint
from overweave.remote.facts.credentials import (
    CA_FILE,
    ENVIRONMENT,
    OPERATOR,
    environment_of,
    file_of,
    operator_of,
)
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import AwaitLeader, RemoveFile, Step, WriteFile, WriteSecret
from overweave.remote.stores import consul, etcd

from . import agent_steps, drop_in, store_agent


def heartbeat_and_ttl(hosts: int) -> tuple[int, int]:
    """Seconds between heartbeats, and until the store forgets a silent engine.

    2 and 20 are the shortest that work with Consul: it refuses sessions under 10 s, and the engine asks for
    half the TTL (measured). In a larger fleet the heartbeats are slower, so that the store gets about 16 a
    second.
    """
    heartbeat = max(2, min(20, -(-hosts // 16)))
    return heartbeat, max(20, 6 * heartbeat)


def flags(fleet: Fleet, servers: Sequence[str], advertise: Advertise) -> tuple[str, ...]:
    """The engine's flags. ``servers``: the addresses of the store's servers.

    An engine takes only one address of Consul. If there are several servers, it uses the agent on its own
    host.
    """
    heartbeat, ttl = heartbeat_and_ttl(len(fleet.hosts))
    port = fleet.store.https if fleet.https else fleet.store.port
    if fleet.store.in_etcd:
        url = etcd.url(servers, port)
    else:
        address = consul.LOOPBACK if len(fleet.servers) > 1 else servers[0]
        url = consul.url(fleet.store.external or address, port)
    # If one of the three is missing, the engine uses none of them, and reports no error.
    files = ("kv.cacertfile", "kv.certfile", "kv.keyfile") if fleet.https else ()
    return (
        f"--cluster-store={url}",
        f"--cluster-advertise={advertise.flag}",
        f"--cluster-store-opt=discovery.heartbeat={heartbeat}",
        f"--cluster-store-opt=discovery.ttl={ttl}",
        *(f"--cluster-store-opt={name}={consul.TLS}" for name in files),
    )


def configure(
    host: HostFacts,
    wanted: tuple[str, ...],
    facts: FleetFacts,
    advertise: Advertise,
    certificate: Secret | None,
    *,
    store_is_new: bool,
) -> tuple[list[Step], list[Step]]:
    """The files to write, and the restart of the engine if it needs one."""
    assert isinstance(host.unit, Unit)
    files = record_first_state(host)
    content = render(
        "docker.service.conf.j2", exec_start=host.unit.exec_start, flags=wanted, environment=ENVIRONMENT
    )
    if host.unit.drop_in != content:
        why = "the cluster flags differ" if host.unit.drop_in else "the engine needs the cluster flags"
        files.append(drop_in.write(host, host.unit, why, content))
    elif host.unit.overridden_by and not host.unit.always_overridden:
        why = f"{basename(host.unit.overridden_by)} overrides the cluster flags"
        files.append(drop_in.write(host, host.unit, why, content))
    store = facts.led_store
    reasons = {
        "the engine is down": not host.running,
        "the running engine does not have the flags": not set(wanted) <= set(host.unit.arguments),
        "its unit changed": host.unit.drop_in != content,
        "the running engine does not have its token for the store": (
            facts.credentials and host.credentials.running != facts.credentials.engine
        ),
        "the running engine does not have its certificate for the store": (
            certificate and host.credentials.certificate != _shown_fingerprint(facts.fleet, certificate)
        ),
        "its store is gone with all data, and it would go on with what it remembers of it": store_is_new,
        f"threads of it are stuck in a network namespace that is gone: {host.unit.stray_threads} "
        "(moby#39036)": host.unit.stray_threads,
        "the engine is not registered in the store": store and advertise.node not in store.nodes,
        "the engine takes no part in the gossip": store and host.name not in facts.views,
    }
    why = next((reason for reason, holds in reasons.items() if holds), "")
    if not why:
        return files, []
    steps: list[Step] = []
    if store_is_new:
        # A starting engine waits 60 s for a container whose network is gone (measured).
        steps += remove_anchors(replace(facts, hosts={host.name: host}), "its network is gone")
    step = restart(host.name, why, host.engine)
    if host.advertised not in ("", advertise.address):
        peers = {name: str(view.address) for name, view in facts.views.items() if name != host.name}
        step = replace(step, former=host.advertised, peers=peers)
    return files, [*steps, step]


def store_config(facts: FleetFacts, advertise: Mapping[str, Advertise], host: str) -> str:
    fleet = facts.fleet
    if fleet.store.in_etcd:
        servers = {name: advertise[name].address for name in fleet.servers}
        return etcd.config(fleet.store, name=host, servers=servers)
    return consul.config(
        fleet.store,
        address=advertise[host].address,
        servers=[advertise[name].address for name in fleet.servers],
        server=host in fleet.servers,
        strangers=facts.has_engine_without_token,
    )


def write_store_config(host: HostFacts, wanted: str) -> list[Step]:
    """``wanted`` comes from `store_config`."""
    if host.store_config == wanted:
        return []
    why = "the store's settings have changed" if host.store_config else "the store reads it"
    path = etcd.CONFIG if etcd.is_config(wanted) else consul.CONFIG
    return [WriteFile(host.name, why, path, wanted, host.store_config, new_folder=True)]


def run_store(facts: FleetFacts, host: HostFacts, config: str) -> tuple[list[Step], list[Step]]:
    """The steps that run a host's part of the store, and the wait for its leader."""
    if not store_agent.can_tell(facts.fleet, host):
        return [], []
    has_other_secrets = bool(facts.credentials) and _holds_other_secrets(facts, host)
    if run := agent_steps.run(facts.fleet, host, config, anew=has_other_secrets):
        return run, [AwaitLeader(host.name, "the engines need a store that answers")]
    if facts.store and not facts.store.leader:
        return [], [AwaitLeader(host.name, "the store runs and has no leader")]
    return [], []


def certificate(facts: FleetFacts, host: HostFacts, address: str) -> Secret | None:
    """The text of the file with a host's certificate; None if the fleet issues none."""
    fleet = facts.fleet
    if facts.issuer is None:
        return None
    is_server = host.name in fleet.servers and not fleet.store.in_etcd
    server = consul.server_name(fleet.store) if is_server else ""
    # Engines trust the CA that they read at their start, so a single server waits for them.
    later = fleet.https and fleet.servers == (host.name,) and not _all_show_ours(facts, besides=host.name)
    return facts.issuer.file(Wanted(host.name, address, server), later=later)


def write_certificate(fleet: Fleet, host: HostFacts, wanted: Secret | None) -> list[Step]:
    """``wanted`` comes from `certificate`."""
    current = host.credentials.files.get(consul.TLS)
    if wanted is None or (current == wanted and consul.TLS not in host.credentials.exposed):
        return []
    why = "users other than root can read it"
    if current is None:
        why = "agents and engines authenticate each other with certificates"
    elif current != wanted:
        same = fingerprint(current.reveal()) == fingerprint(wanted.reveal())
        why = "its CA differs from the fleet's" if same else "it needs another certificate"
    # etcd reads its certificate for each connection.
    reload = not fleet.store.in_etcd and (current is not None or store_agent.find_part(host) is not None)
    return [
        WriteSecret(host.name, why, consul.TLS, wanted, current is not None, new_folder=True, reload=reload)
    ]


def write_credentials(facts: FleetFacts, host: HostFacts, certificate: Secret | None) -> list[Step]:
    """The steps that write the tokens and keys for a host's engine and its part of the store."""
    fleet = facts.fleet
    if facts.credentials is None and not fleet.store.in_etcd:
        return []
    wanted = {ENVIRONMENT: environment_of(facts.credentials, _shown_fingerprint(fleet, certificate))}
    if host.name in fleet.agents and facts.credentials:
        wanted[consul.SECRETS] = file_of(facts.credentials, server=host.name in fleet.servers)
    if host.name in fleet.servers and facts.credentials and (token := operator_of(facts.credentials)):
        wanted[OPERATOR] = token
    if host.name in fleet.servers and facts.issuer:
        wanted[CA_FILE] = facts.issuer.authority.text
        if fleet.store.in_etcd:
            wanted[etcd.TRUSTED] = facts.issuer.authorities
    steps: list[Step] = [
        RemoveFile(host.name, "this host has no server of the store", path)
        for path in host.credentials.files
        if path not in wanted and path != consul.TLS
    ]
    for path, text in wanted.items():
        exists = path in host.credentials.files
        if host.credentials.files.get(path) != text:
            why = "it is not what the fleet has" if exists else "only hosts that have it can use the store"
        elif path in host.credentials.exposed:
            why = "users other than root can read it"
        else:
            continue
        steps.append(WriteSecret(host.name, why, path, text, exists, new_folder=True))
    return steps


def has_containers(host: HostFacts) -> bool:
    return any(c.name not in (consul.CONTAINER, etcd.CONTAINER) for c in host.containers)


def has_no_store(host: HostFacts) -> bool:
    """Whether it is certain that a host has no store, and no data of one."""
    return host.running and store_agent.find_part(host) is None and not store_agent.has_data(host)


def _holds_other_secrets(facts: FleetFacts, host: HostFacts) -> bool:
    assert facts.credentials is not None
    wanted = file_of(facts.credentials, server=host.name in facts.fleet.servers)
    return host.credentials.files.get(consul.SECRETS) != wanted


def _all_show_ours(facts: FleetFacts, *, besides: str) -> bool:
    """Whether all running engines show the store a certificate of the fleet's CA."""
    assert facts.issuer is not None
    ours = facts.issuer.shown
    return all(
        not host.credentials.certificate or host.credentials.certificate in ours
        for name, host in facts.hosts.items()
        if name != besides
    )


def _shown_fingerprint(fleet: Fleet, certificate: Secret | None) -> str:
    """The fingerprint of the certificate that an engine shows the store; "" without HTTPS."""
    return fingerprint(certificate.reveal()) if certificate and fleet.https else ""
