"""Sessions on a simulated site, in which whole operations run with their real planners.

Facts come from the site, and admitted plans change the site in place of hosts. The connections answer what
planners ask beyond the facts. Any other query fails, and each program ends at once, so nothing is measured:
preflight only warns, and every proof is red.
"""

from __future__ import annotations

import io
import json
import re
from dataclasses import dataclass, replace

from tests.contract.fakes import FakeClock, FakeStore
from tests.unit.sessions import CannedFactsHost

from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.core.command import CommandResult
from overweave.core.errors import ConnectionProblem, EngineError
from overweave.core.parallel import CancelFlag
from overweave.core.render import read_bundled_script
from overweave.fleet.session import Session
from overweave.inventory import load
from overweave.remote.facts.docker.attachments import parse_attachments
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.tuning import FILES, QUEUE
from overweave.remote.facts.swarm.migration import RECORD_QUERY
from overweave.remote.host_lock import FleetLock
from overweave.remote.steps import Plan

from .site import Site

CONTAINER_NAMESPACE = "/proc/100/ns/net"
CONSUL_PORT = 8500
ALIVE = 1
FAILED = 4
"""States of a member of Consul's gossip."""


class SiteEngine:
    """Answers an engine's API from the facts of a site's host."""

    def __init__(self, site, name):
        self.site, self.name = site, name

    def _read_facts(self):
        return self.site.boxes[self.name].facts(self.site.shared)

    def _find(self, answers, name):
        for answer in answers:
            if name in (answer["Id"], answer["Name"].lstrip("/")):
                return answer
        raise EngineError(f"no such object: {name}", status=404, host=self.name)

    def networks(self):
        island = next(names for names in self.site.islands if self.name in names)
        peers = [{"IP": box.at} for box in map(self.site.boxes.get, island) if box.running]
        return [
            {
                "Id": network.id,
                "Name": network.name,
                "Driver": network.driver,
                "Scope": network.scope,
                "Attachable": network.attachable,
                "IPAM": {"Config": [{"Subnet": subnet} for subnet in network.subnets]},
                "Options": network.options,
                "Peers": peers,
            }
            for network in self._read_facts().networks
        ]

    def network(self, name):
        return self._find(self.networks(), name)

    def _describe(self, container):
        host_number = [*self.site.boxes].index(self.name)
        number = [*self.site.boxes[self.name].containers].index(container.name)
        address = f"10.211.{host_number}.{10 + number}"
        endpoints = {
            network: {
                "NetworkID": f"id of {network}",
                "EndpointID": f"{container.id} in {network}",
                "IPAddress": address,
            }
            for network in container.networks
        }
        return {"Id": container.id, "Name": f"/{container.name}", "NetworkSettings": {"Networks": endpoints}}

    def containers(self):
        return [
            self._describe(container)
            | {
                "Names": [f"/{container.name}"],
                "Labels": container.labels,
                "State": "running" if container.running else "exited",
            }
            for container in self._read_facts().containers
        ]

    def inspect_containers(self):
        return [
            self._describe(container)
            | {
                "Config": {"Image": container.image, "Labels": container.labels},
                "State": {"Running": container.running, "Pid": 100},
            }
            for container in self._read_facts().containers
        ]

    def container(self, name):
        return self._find(self.inspect_containers(), name)

    def find_in_registry(self, image):
        """The registry has each image, and names no architecture."""
        return ()

    def read_ahead(self, *methods):
        raise EngineError("the session has the swarm's state from the site", host=self.name)

    def services(self):
        return []

    def joined(self):
        return []

    def list_attachments(self):
        return parse_attachments(self.containers())


class SiteConnection(CannedFactsHost):
    """Commands that would change the host outside a plan go into the site's ``writes``."""

    def __init__(self, host, site):
        super().__init__(host, SiteEngine(site, host.name))
        self.site = site

    def ask(self, *queries):
        return tuple(map(self._answer, queries))

    def _answer(self, query):
        line = query.to_shell_line()
        box = self.site.boxes[self.host.name]
        if "docker/netns" in line and CONTAINER_NAMESPACE not in query.words:
            return self._namespaces(query, query)[0]
        if CONTAINER_NAMESPACE in query.words:
            lines = self._describe_container_namespace(mark=query.words[4])
        elif "--type container" in line:
            lines = map(json.dumps, self.engine.inspect_containers())
        elif read_bundled_script("remote/facts/docker/inspect-networks.sh") in query.words:
            lines = map(json.dumps, self.engine.networks())
        elif query == RECORD_QUERY and box.migration:
            lines = [box.migration]
        elif FILES[QUEUE] in query.words:
            lines = box.tuned
        elif "proto esp" in line:
            lines = ["yes"]
        elif line.startswith("ip -json link show dev"):
            lines = [json.dumps([{"qdisc": "fq_codel", "txqlen": 100}])]
        else:
            return CommandResult(query, 1, "", "")
        return CommandResult(query, 0, "".join(f"{line}\n" for line in lines), "")

    def _describe_container_namespace(self, mark):
        attachments = self.engine.list_attachments()
        addresses = [{"family": "inet", "local": found.address, "prefixlen": 16} for found in attachments]
        links = json.dumps([{"ifname": "eth0", "ifindex": 2, "mtu": 1450, "addr_info": addresses}])
        return [f"{part}\n{mark}" for part in (f"{CONTAINER_NAMESPACE} 2", links, "[]", "[]", "[]")]

    def do(self, change):
        self.site.writes.append(change.to_shell_line())
        return CommandResult(change, 0, "", "")

    def start(self, command):
        return EndedStream()

    def stream(self, address, port):
        name = self.host.name
        if port != CONSUL_PORT or not self.site.agent_runs(name):
            raise ConnectionProblem(f"nobody listens on port {port}", host=name)
        return ConsulStream(SiteConsul(self.site, name), self.site.writes)

    def check(self):
        """The connection never breaks."""


class SiteConsul(FakeStore):
    """The agent of Consul on one host of a site. It has no keys."""

    def __init__(self, site, name):
        super().__init__()
        self.site, self.name = site, name

    def _list_servers(self):
        return [name for name, box in self.site.boxes.items() if '"server": true' in box.store_config]

    def leader(self):
        running = [name for name in self._list_servers() if self.site.agent_runs(name)]
        return (
            f"{self.site.boxes[running[0]].at}:8300" if 2 * len(running) > len(self._list_servers()) else ""
        )

    def agent(self):
        answer, is_server = super().agent(), self.name in self._list_servers()
        config = answer["Config"] | {"NodeName": self.name, "NodeID": f"id-{self.name}", "Server": is_server}
        leads = self.leader() == f"{self.site.boxes[self.name].at}:8300"
        raft = answer["Stats"]["raft"] | {"state": "Leader" if leads else "Follower"}
        return {"Config": config, "Stats": {"raft": raft} if is_server else {}}

    def members(self):
        servers = self._list_servers()
        return [
            {
                "Name": name,
                "Addr": box.at,
                "Status": ALIVE if self.site.agent_runs(name) else FAILED,
                "Tags": {
                    "role": "consul" if name in servers else "node",
                    "id": f"id-{name}",
                    "build": "1.8.7:",
                },
            }
            for name, box in self.site.boxes.items()
            if box.store_config
        ]

    def servers(self):
        addresses = {name: f"{self.site.boxes[name].at}:8300" for name in self._list_servers()}
        return [
            {"ID": f"id-{name}", "Address": address, "Leader": address == self.leader(), "Voter": True}
            for name, address in addresses.items()
        ]

    def catalog(self):
        return [{"ID": m["Tags"]["id"], "Node": m["Name"], "Address": m["Addr"]} for m in self.members()]


class EndedStream:
    """The stream of a program that has ended without a word."""

    def sendall(self, data):
        """Nobody reads it."""

    def recv(self, size):
        return b""

    def settimeout(self, seconds):
        """It never waits."""

    def close(self):
        """It holds nothing."""


class ConsulStream(EndedStream):
    """Answers HTTP requests from a `SiteConsul`. Those that would write go into ``changes``."""

    def __init__(self, consul, changes):
        self.consul, self.changes, self.unread = consul, changes, io.BytesIO()

    def sendall(self, data):
        if not (request := re.match(rb"(GET|PUT|POST|DELETE) ([^? ]+)", data)):
            return  # It is the body of the last one.
        method, path = map(bytes.decode, request.groups())
        if method != "GET":
            self.changes.append(f"{method} {path}")
        body = self._read(path) if method == "GET" else b"true"
        head = (
            f"HTTP/1.1 {200 if body else 404} -\r\nX-Consul-Index: 1\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        self.unread = io.BytesIO(head.encode() + body)

    def _read(self, path):
        consul = self.consul
        if path == "/v1/snapshot":
            return consul.save()
        answers = {
            "/v1/status/leader": consul.leader,
            "/v1/agent/self": consul.agent,
            "/v1/agent/members": consul.members,
            "/v1/operator/raft/configuration": lambda: {"Servers": consul.servers()},
            "/v1/catalog/nodes": consul.catalog,
            "/v1/session/list": consul.sessions,
            "/v1/acl/token/self": dict,
        }
        return json.dumps(answers[path]()).encode() if path in answers else b""

    def recv(self, size):
        return self.unread.read(size)


class HastyClock(FakeClock):
    """A site changes only by plans, so the first pause outlasts every wait."""

    def pause(self, seconds):
        super().pause(3600)


@dataclass
class SiteFactsSession(Session):
    """A session whose facts are those of ``site``."""

    site: Site = None

    @property
    def early_facts(self):
        return [lambda: {name: self._read_host(name) for name in self.fleet.names}]

    @early_facts.setter
    def early_facts(self, facts):
        """They are always at hand."""

    def _read_host(self, name):
        host = self.site.boxes[name].facts(self.site.shared)
        attachments = SiteEngine(self.site, name).list_attachments()
        return replace(host, engine=replace(host.engine, attachments=attachments))

    def remember(self, facts):
        """Add what the connections don't tell: the state of the swarm or the store, and the gossip."""
        known = self.site.facts(facts.fleet)
        facts = replace(facts, swarm=known.swarm, views=known.views)
        if facts.fleet.has_store:
            facts = facts.with_part(ClusterFacts, store=known.part(ClusterFacts).store)
        return super().remember(facts)


class SiteSession(SiteFactsSession):
    """A session whose plans change its site, and nothing else."""

    def admit(self, plan):
        self.site.carry_out(super().admit(plan))
        return Plan()


def open_session(site, *names, is_dry_run=False):
    """Return a session on the named hosts of a site's inventory, or on all."""
    wanted = load.parse_fleet(json.dumps(site.wanted))
    wanted = wanted.only(names or wanted.names)
    hosts, clock = {host.name: SiteConnection(host, site) for host in wanted.hosts}, HastyClock()
    return SiteSession(
        wanted,
        FleetFacts(wanted, {}),
        hosts,
        CancelFlag(),
        clock,
        lambda host, what: None,
        FleetLock(clock),
        is_dry_run=is_dry_run,
        site=site,
    )
