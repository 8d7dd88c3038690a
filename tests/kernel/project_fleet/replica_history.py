"""Random histories in which the shop has shards, which are no members, and a client that takes detours."""

from __future__ import annotations

import json

from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.history import WEIGHTS, History
from tests.kernel.project_fleet.operator import tool

from overweave.agent.linux.translations import read_detours
from overweave.agent.model.addresses import locate_book, parse_book
from overweave.agent.model.host_health import name_service
from overweave.agent.model.record_format import complete_record, locate_record
from overweave.agent.monitor.detour_writer import DetourWriter
from overweave.agent.monitor.detours import SILENT, WELL, Standing, choose_detours, list_replicas
from overweave.agent.monitor.local_containers import LocalContainer
from overweave.agent.runtime.detour_clients import ClientJudge, Tenant
from overweave.core.compose import ComposeSource, ListedDetours, ListedMembers

REPLICA_WEIGHTS = {"release_shards": 8, "place_shards": 6, "cut_host_off": 8}
OTHER_EVENTS = ("release_version", "run_rollback", "crash_container", "restart_engine", "run_by_hand")


def describe_run(run):
    """Return a container as its host's monitor sees it."""
    pid, (project, service) = run.sandbox.pid, run.service
    return LocalContainer(
        id=run.container.id,
        name=run.container.name,
        service=name_service(project, service),
        addresses={NETWORK: run.addresses[0]},
        is_ready=True,
        is_starting=False,
        pid=pid,
        namespace=f"/proc/{pid}/ns/net",
        tenants=(Tenant(project, service, pid),),
    )


class ReplicaHistory(History):
    """The shards keep their rows in memory, or with an odd seed in their image's volume. ``detours`` counts
    those that the front has got."""

    weights = {name: WEIGHTS[name] for name in OTHER_EVENTS} | REPLICA_WEIGHTS

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self.clients.proxies.add(("shop", "front"))
        self.checkout.more["front"], self.detours = {"image": "front"}, 0
        self.image = "shard-state" if seed % 2 else "shard"
        self.write_shards()

    def write_shards(self):
        self.checkout.more["shard"] = {"image": self.image, "environment": {"N": str(next(self.numbers))}}
        self.checkout.write()

    def begin(self):
        said = {"members": ListedMembers(exceptions=("shard",)), "detours": ListedDetours(("front",))}
        with self.clients.watch(self.hosts, "shop"):
            words = ["up", "--place=shard=a,b,c", "--place=front=a"]
            tool.run_command(self.open_session(), ComposeSource(self.folder, **said), words)
        self.run_up(["up"])
        self.cut_host_off(self.hosts[-1])

    def release_shards(self):
        self.write_shards()
        self.log.append("the shards get a new version")
        self.run_change(["up"])

    def place_shards(self):
        names = self.random.sample([host.name for host in self.hosts], self.random.randint(1, 3))
        self.run_change(["up", f"--place=shard={','.join(names)}"])

    def cut_host_off(self, lost=None):
        """Let the other hosts write the detours that their monitors would, and take them back."""
        lost = lost or self.random.choice(self.hosts)
        self.log.append(f"{lost.name} is cut off for a while")
        for host in (host for host in self.hosts if host is not lost):
            record, book = (host.engine.locate(locate("shop")) for locate in (locate_record, locate_book))
            if record.exists() and book.exists():
                placement = complete_record(json.loads(record.read_text()))["placement"]
                replicas = list_replicas("shop", placement, parse_book(book.read_text()))
                standings = {r: Standing(SILENT, SILENT) if r.host == lost.name else WELL for r in replicas}
                self._examine_detours(host, ClientJudge({"shop": placement}.get), standings)

    def _examine_detours(self, host, judge, standings):
        runs, writer = [run for run in self.clients.living if run.host == host.name], DetourWriter()
        containers = [*map(describe_run, runs)]
        for detours in (choose_detours(standings), {}):
            writer.apply(detours, standings, containers, lambda client: judge.takes_detours(client.tenants))
            for run in runs:
                with run.sandbox.entered():
                    written = read_detours()
                self.clients.examine_writes(run, written)
                self.detours += len(written)
