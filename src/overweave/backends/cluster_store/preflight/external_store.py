"""A store that somebody else runs: does every host reach it, and is it the same one for all?"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address

from overweave.backends.cluster_store import store_agent
from overweave.core.findings import Finding, error
from overweave.remote.facts.docker_unit import DROP_IN_FOLDER
from overweave.remote.facts.engine_proxy import EngineProxy
from overweave.remote.facts.fleet import FleetFacts

CHECK = "store.external"
MATTERS = "an engine without its store has no overlay networks (moby#18841)"


def reached(facts: FleetFacts) -> Iterator[Finding]:
    store = facts.fleet.store
    for host, external in facts.external.items():
        if external.unreached:
            seen = f"it does not reach the Consul at {store.place}: {external.unreached}"
            fix = (
                "start its Consul agent (`systemctl start consul`), or correct `store: external:`"
                if IPv4Address(store.external).is_loopback
                else f"open TCP {store.port} from {host} to {store.external}, or correct `store: external:`"
            )
            yield error(CHECK, seen, matters=MATTERS, fix=fix, host=host)
        elif not external.leader:
            seen = f"what answers at {store.place} is no Consul, or has no leader"
            fix = f"`consul operator raft list-peers -http-addr={store.place}` shows its servers"
            yield error(CHECK, seen, matters=MATTERS, fix=fix, host=host)
        elif external.refuses:
            seen = f"the Consul at {store.place} refuses to show its keys and sessions: {external.refuses}"
            fix = "let engines read and write keys under docker/, and sessions"
            yield error(CHECK, seen, matters=MATTERS, fix=fix, host=host)
        elif external.proxy.applies_to(store.external, store.port):
            seen = f"its engine would go to the Consul at {store.place} through a proxy, {external.proxy.url}"
            matters = "the proxy is set in docker.service, and the engine would not register (moby#23666)"
            fix = _exempting(store.external, external.proxy)
            yield error(CHECK, seen, matters=matters, fix=fix, host=host)
    leaders = sorted({external.leader for external in facts.external.values() if external.leader})
    if len(leaders) > 1:
        seen = f"hosts see different leaders at {store.place}: {', '.join(leaders)}"
        matters = "these are different stores, and engines with different stores are in different overlays"
        fix = "give an address in `store: external:` that leads to the same Consul from every host"
        yield error(CHECK, seen, matters=matters, fix=fix)


def _exempting(address: str, proxy: EngineProxy) -> str:
    """The command that lets an engine reach an address directly, from its next start on."""
    exempt = ",".join((*(proxy.exempt or ("localhost", "127.0.0.1")), address))
    lines = f"[Service]\\nEnvironment=NO_PROXY={exempt}\\n"
    return (
        f"`mkdir -p {DROP_IN_FOLDER}; printf '{lines}' > {DROP_IN_FOLDER}/zz-no-proxy.conf; systemctl "
        "daemon-reload`, then `fab deploy-overlay`"
    )


def ours(facts: FleetFacts) -> list[Finding]:
    """A store of Overweave's own on hosts that are to use somebody else's."""
    if not facts.fleet.store.external:
        return []
    return [
        error(
            CHECK,
            "it runs a store of Overweave's, and the inventory names the Consul at "
            f"{facts.fleet.store.place}",
            matters="networks can't move from one store to another",
            fix="remove `store: external:` from the inventory to keep that store. To change over, run "
            "`fab destroy-overlay` without it first",
            host=host,
        )
        for host, host_facts in facts.hosts.items()
        if store_agent.find_our_part(host_facts)
    ]
