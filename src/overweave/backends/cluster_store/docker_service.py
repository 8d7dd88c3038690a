"""The drop-in of docker.service, which gives an engine its cluster flags, and the restart after it. Pure."""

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
from overweave.remote.facts.docker.docker_unit import DROP_IN, FORMER_DROP_IN, DockerUnit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveFile, Step, WriteFile

from .facts.cluster import ClusterFacts
from .facts.credentials import ENGINE_ENV_FILE
from .host import compute_client_fingerprint
from .host_facts import StoreHost
from .stores import consul, etcd

TEMPLATE = "backends/cluster_store/docker.service.conf.j2"


def plan_engine_configuration(
    facts: FleetFacts,
    host: HostFacts,
    advertise: Mapping[str, Advertise],
    certificate: Secret | None,
    *,
    store_is_new: bool,
) -> tuple[list[Step], list[Step]]:
    """Return two lists of steps for a host: those that write `TEMPLATE` as a drop-in of its docker.service,
    and those that restart Docker if needed.

    ``certificate`` is the TLS certificate that Docker should present to the store. ``store_is_new`` forces
    a restart, so that Docker forgets what it knew of a lost store.
    """
    assert isinstance(host.unit, DockerUnit)
    own = advertise[host.name]
    servers = [advertise[server.name].address for server in facts.fleet.store_hosts]
    flags = build_cluster_flags(facts.fleet, servers, own)
    content = render_template(
        TEMPLATE, exec_start=host.unit.exec_start, flags=flags, environment=ENGINE_ENV_FILE
    )
    files = record_first_state(host)
    if host.unit.drop_in != content:
        why = "the cluster flags differ" if host.unit.drop_in else "the engine needs the cluster flags"
        files.append(plan_drop_in_write(host, host.unit, why, content))
    elif host.unit.overridden_by and not host.unit.always_overridden:
        why = f"{basename(host.unit.overridden_by)} overrides the cluster flags"
        files.append(plan_drop_in_write(host, host.unit, why, content))
    cluster = facts.part(ClusterFacts)
    store = cluster.led_store
    reasons = {
        "the engine is down": not host.running,
        "the running engine does not have the flags": not set(flags) <= set(host.unit.arguments),
        "its unit changed": host.unit.drop_in != content,
        "the running engine does not have its token for the store": (
            cluster.credentials and host.part(StoreHost).credentials.running != cluster.credentials.engine
        ),
        "the running engine does not have its certificate for the store": (
            certificate
            and host.part(StoreHost).credentials.certificate
            != compute_client_fingerprint(facts.fleet, certificate)
        ),
        "its store is gone with all data, and it would go on with what it remembers of it": store_is_new,
        f"threads of it are stuck in a network namespace that is gone: {host.unit.stray_threads} "
        "(moby#39036)": host.unit.stray_threads,
        "the engine is not registered in the store": store and own.node not in store.nodes,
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
    if host.advertised not in ("", own.address):
        peers = {name: str(view.address) for name, view in facts.views.items() if name != host.name}
        step = replace(step, former=host.advertised, peers=peers)
    return files, [*steps, step]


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


def plan_drop_in_write(host: HostFacts, unit: DockerUnit, why: str, content: str) -> WriteFile:
    """Return the step that writes ``content`` to Overweave's systemd drop-in for docker.service.

    The step also removes a drop-in at the path that earlier Overweave versions used, where users' drop-ins
    could override it.
    """
    former = FORMER_DROP_IN if unit.drop_ins == (FORMER_DROP_IN,) else ""
    return WriteFile(
        host.name, why, DROP_IN, content, unit.drop_in, new_folder=not host.drop_in_folder, replaces=former
    )


def plan_drop_in_removal(host: HostFacts, unit: DockerUnit, why: str) -> list[RemoveFile]:
    """Return the steps that remove the engine's drop-in, and also its folder unless the host had that
    before."""
    keep_folder = host.before is None or host.before.drop_in_folder
    paths = unit.drop_ins if unit.drop_in else ()
    return [RemoveFile(host.name, why, path, with_folder=not keep_folder) for path in paths]
