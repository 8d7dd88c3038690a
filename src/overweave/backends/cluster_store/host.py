"""The files that a host needs for a cluster store: its settings, certificate and tokens. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.command import Secret
from overweave.core.model import Fleet
from overweave.fleet.interface.advertise import Advertise
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveFile, Step, WriteFile, WriteSecret

from . import store_agent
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
            cluster.credentials, compute_client_fingerprint(fleet, certificate)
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


def compute_client_fingerprint(fleet: Fleet, certificate: Secret | None) -> str:
    """Return the fingerprint of the certificate that an engine presents to the store, or "" without HTTPS."""
    return compute_fingerprint(certificate.reveal()) if certificate and fleet.https else ""
