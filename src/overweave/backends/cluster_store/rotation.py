"""New secrets for the store: the plan for a gossip key, and what prevents a new CA. Pure."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.errors import Refused
from overweave.fleet.interface.advertise import ENGINE_PORT
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, WriteSecret, make_plan

from .facts.cluster import ClusterFacts
from .facts.credentials import generate_credentials, render_secrets_file
from .host_facts import StoreHost
from .steps.store_keys import GrantAccess
from .stores.consul import SECRETS, TLS

NEW_KEY_REASON = "the store's gossip gets a new key"


def plan_gossip_key_rotation(facts: FleetFacts) -> Plan:
    """Plan the rotation of Consul's gossip encryption key.

    First all running agents switch to the new key and forget the old one. Only then is it written to the
    hosts' secrets files, so an agent that doesn't answer stops the rotation before any file changes. An
    interruption is safe: the agents keep the new key themselves, and a rerun generates another.

    Raises `Refused` if the store has no leader, or no key yet.
    """
    fleet = facts.fleet
    cluster = facts.part(ClusterFacts)
    store, credentials = cluster.led_store, cluster.credentials
    if store is None:
        raise Refused(
            "the store has no leader, so its agents can't get a new key", hint="see `overweave store-status`"
        )
    if (
        credentials is None
        or not store.admits
        or not facts.hosts[fleet.store_host.name].part(StoreHost).credentials.known
    ):
        raise Refused(
            "the store has no gossip key yet", hint="run `overweave deploy-overlay`, which creates one"
        )
    new_credentials = replace(credentials, gossip=generate_credentials().gossip)
    files = (
        WriteSecret(
            name,
            NEW_KEY_REASON,
            SECRETS,
            render_secrets_file(new_credentials, server=name in fleet.servers),
            there=True,
        )
        for name in fleet.agents
    )
    return make_plan(
        Stage("key", (GrantAccess(fleet.store_host.name, NEW_KEY_REASON, new_credentials),)),
        Stage("files", tuple(files)),
    )


def require_ca_rotatable(facts: FleetFacts) -> None:
    """Refuse a CA rotation if there are no certificates to replace, if the store has no leader, or if some
    engines would be left with certificates that the others no longer trust."""
    fleet = facts.fleet
    if fleet.store.external:
        raise Refused(
            f"the store at {fleet.store.external_endpoint} is an external one",
            hint="whoever runs it can replace its certificates",
        )
    cluster = facts.part(ClusterFacts)
    if cluster.led_store is None:
        raise Refused(
            "the store has no leader, so its agents can't get new certificates",
            hint="see `overweave store-status`",
        )
    lacking = [name for name in fleet.names if not facts.hosts[name].part(StoreHost).credentials.text(TLS)]
    if lacking:
        raise Refused(
            f"these hosts have no certificate for the store: {', '.join(lacking)}",
            hint="run `overweave deploy-overlay`, which gives each host one",
        )
    fleet_nodes = {f"{host.advertised}:{ENGINE_PORT}" for host in facts.hosts.values()}
    if foreign_nodes := sorted(cluster.led_store.nodes - fleet_nodes):
        raise Refused(
            f"other engines use this store: {', '.join(foreign_nodes)}",
            hint="name all hosts of the overlay: the others would no longer trust the store",
        )
