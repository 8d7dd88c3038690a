"""Watches the addresses on a network, and notes each broken promise. A client may remember any address that a
service has had while it ran.

1. No such address reaches another service.
2. A container keeps its pin over a restart, and hands it to a successor that starts after it has stopped.
3. No pin keeps a container from starting.
4. No lasting translation takes an address from the container that serves at it, unless that is *given
   up*: its host was lost, or others of its service have taken its place.
5. After a successful change, each remembered address leads to a serving container of its service, unless
   that has members.
6. `down` leaves no translation and no holder.
7. No write reaches another replica's data: only a proxy's call leads from a replica's address to a host on
   which its service has run at the same time. Any replica may have data in memory. 5 yields to that.

Docker frees an address of its own choice as soon as the container stops. So 1 and 5 hold for such an address
only if a successful command has vacated it, and while its service exists. Otherwise it is *loose*. So is one
that a container gets while its holder is stopped, as in a reboot; 4 does not hold for that container.
"""

from __future__ import annotations

import contextlib
import threading

HOLD_LABEL = "io.overweave.hold"


class Run:
    """A container from one start to its end. ``remembered`` has the last run it knows at each address.
    When a command last succeeded, it or its successor was on the host ``home``, beside replicas on the hosts
    ``fellows``."""

    def __init__(self, host, container, endpoint):
        self.host, self.container, self.sandbox = host, container, container.sandbox
        self.addresses, self.is_pinned = [*endpoint.addresses.values()], bool(endpoint.asked)
        self.project, self.service = container.project, (container.project, container.service)
        self.remembered, self.is_loose, self.is_given_up = {}, False, False
        self.home, self.fellows = host, set()

    def __str__(self):
        return f"{self.container.name} on {self.host}"

    @property
    def is_alive(self):
        return self.container.is_running and self.container.sandbox is self.sandbox

    @property
    def is_serving(self):
        return self.is_alive and self.container.health != "unhealthy"

    def read_tables(self):
        """Return the translations in its kernel, by project; none if it has ended."""
        # Imported late: 3113de0b lacks it.
        from overweave.agent.linux.translations import read_translations

        with contextlib.suppress(FileNotFoundError, ProcessLookupError), self.sandbox.entered():
            return read_translations()
        return {}

    def read_targets(self):
        return {address: target for table in self.read_tables().values() for address, target in table.items()}


class Clients:
    """``broken`` gets the promises. Without a network, there is nothing to watch. Addresses of the ``untold``
    projects may have changed behind the product's back. The ``failing_over`` service does not serve on
    the ``lost_host``. Other services stay placed there, and clients keep their addresses."""

    def __init__(self, broken, network=None):
        self.broken, self.network, self.runs = broken, network, []
        self.untold, self.lost_host, self._settled, self._doubts = set(), "", set(), []
        self.failing_over, self._hosts = "", set()
        self.members = set()
        """Each project and service that is in a set."""
        self.proxies = set()
        """Each project and service whose calls may reach any replica."""
        # Hosts work in parallel.
        self._lock = threading.Lock()
        if network:
            network.on_join = self._examine_start

    @property
    def living(self):
        return [run for run in self.runs if run.is_alive]

    def _note(self, promise):
        if promise not in self.broken:
            self.broken.append(promise)

    def _examine_start(self, host, container):
        if container.own_exit_code is not None or any("io.overweave." in key for key in container.labels):
            return
        with self._lock:
            new = Run(host, container, container.endpoints[self.network.name])
            former = next((run for run in reversed(self.runs) if run.container is container), None)
            if former and former.is_pinned and former.addresses != new.addresses:
                self._note(f"{new} has lost {former.addresses} at a restart")
            self._release_unheld(new)
            for other in self.living:
                self._remember(other, new)
                self._remember(new, other)
            self.runs.append(new)
            self.untold |= set() if new.is_pinned else {new.project}
            self._examine_tables(new)

    def _remember(self, client, server):
        for address in server.addresses:
            known = client.remembered.pop(address, server)
            if known.service != server.service:
                self._blame(known, f"{server} has got {address}, which {client} remembers of {known}")
            elif known.is_pinned and not known.is_loose:
                self._examine_write(client, known, server)
            if server.project:
                client.remembered[address] = server

    def _blame(self, run, promise):
        """Note a promise that is broken unless a run's addresses are loose, or turn out to be."""
        if not run.is_loose and (run.is_pinned or run in self._settled):
            self._note(promise)
        else:
            self._doubts.append((run, promise))

    def _release_unheld(self, new):
        """Loosen the addresses that a container has got before their holder could start."""
        for holder in (c for c in self.network.list_members() if HOLD_LABEL in c.labels and not c.is_running):
            if held := {*holder.endpoints[self.network.name].asked.values()} & {*new.addresses}:
                self.untold.add(holder.labels[HOLD_LABEL])
                for run in (run for run in (*self.runs, new) if held & {*run.addresses}):
                    run.is_loose = run.is_given_up = True

    def _examine_tables(self, new=None):
        """Examine what must hold at any moment, as when a ``new`` run begins."""
        living = self.living
        owners = {address: run for run in living for address in run.addresses}
        for client in living:
            self.examine_writes(client, {old: new["address"] for old, new in client.read_targets().items()})
            for address, target in client.read_targets().items():
                owner, reached = owners.get(address), owners.get(target["address"])
                if owner and owner.is_serving and not target["expires"] and client.is_alive:
                    owner.is_given_up |= owner is not new and self._is_succeeded(owner, target["address"])
                    if not owner.is_given_up:
                        self._note(f"{client} sends {address}, where {owner} serves, to {target['address']}")
                known = client.remembered.get(address)
                if known and reached and reached.is_alive and reached.service != known.service:
                    own = (run for run in reversed(self.runs) if run.service == known.service)
                    meant = next((run for run in own if target["address"] in run.addresses), known)
                    if not known.is_loose:
                        self._blame(meant, f"{client} sends {address} of {known} to {reached}")

    def examine_writes(self, client, targets):
        """Examine where a client's kernel sends some addresses."""
        owners = {address: run for run in self.living for address in run.addresses}
        for address, target in targets.items():
            known, reached = client.remembered.get(address), owners.get(target)
            if known and reached and reached.service == known.service:
                self._examine_write(client, known, reached)

    def _examine_write(self, client, meant, reached):
        if reached.host in meant.fellows and client.service not in self.proxies:
            self._note(f"what {client} writes to {meant} reaches the data of {reached}")

    def _note_fellows(self):
        existing = self.network.list_members() if self.network else ()
        latest = {run.container.id: run for run in self.runs if run.container in existing}.values()
        present = [run for run in latest if not run.is_given_up and (run.is_alive or run.host in self._hosts)]
        for run in self.runs:
            hosts = {other.host for other in present if other.service == run.service}
            if hosts and run.home not in hosts and not run.fellows:
                run.home = min(hosts)
            if run.home in hosts:
                run.fellows = hosts - {run.home}

    def _is_succeeded(self, run, address):
        """Return whether another container of a run's service is at an address, or about to be.

        Clients leave a container for good just before it is stopped, which may be cut off, and when its
        service leaves a skipped host.
        """
        own = (c for c in self.network.list_members() if (c.project, c.service) == run.service)
        endpoints = (c.endpoints.get(self.network.name) for c in own if c is not run.container)
        is_skipped = run.host not in self._hosts
        return any(
            address in endpoint.addresses.values() or (is_skipped and address in endpoint.asked.values())
            for endpoint in filter(None, endpoints)
        )

    @contextlib.contextmanager
    def watch(self, hosts, *projects):
        """Watch a command on some hosts. Unless the block raises, it must have put these projects in order,
        and those of which it has started anything."""
        self.settle()
        self._hosts = {host.name for host in hosts}
        before, count = self.living, len(self.runs)
        existing = self.network.list_members() if self.network else ()
        try:
            yield
        except BaseException:
            self.settle()
            raise
        self.settle(has_succeeded=True)
        self._note_fellows()
        started = self.runs[count:]
        for run in (run for run in started if run.is_alive and run.container not in existing):
            self._examine_successor(run, before)
        for name in {*projects, *(run.project for run in started)} if self.network else ():
            self._examine_routes(name)

    def settle(self, *, has_succeeded=False):
        """Decide which of the addresses that were vacated since the last call are loose."""
        self._examine_tables()
        services = {(c.project, c.service) for c in self.network.list_members()} if self.network else ()
        for run in (run for run in self.runs if not (run.is_alive or run.is_pinned or run.is_loose)):
            if has_succeeded:
                self._settled.add(run)
            run.is_loose = run not in self._settled or run.service not in services
            self.untold |= {run.project} if run.is_loose else set()
        for promise in (promise for run, promise in self._doubts if not run.is_loose):
            self._note(promise)
        for container, address in self.network.refused if self.network else ():
            if container.project:
                self._note(f"{container.name} could not start with {address}")
        self._doubts = []

    def _examine_successor(self, run, before):
        update = run.container.config.get("deploy", {}).get("update_config", {})
        pins = [r.addresses for r in before if (r.host, r.service) == (run.host, run.service) and r.is_pinned]
        if any(endpoint.mac for endpoint in run.container.endpoints.values()):
            return
        if not run.is_pinned:
            self._note(f"{run} is not pinned")
        elif pins and run.addresses not in pins and update.get("order") != "start-first":
            self._note(f"{run} has {run.addresses}, and its predecessor had {pins}")

    def _examine_routes(self, project):
        """Examine where the addresses of a project lead that clients on the command's hosts remember."""
        self.untold.discard(project)
        lost = (self.lost_host, self.failing_over)
        servers = [run for run in self.runs if run.is_serving and (run.host, run.container.service) != lost]
        due = {run.service for run in servers if run.project == project and run.host in self._hosts}
        due -= self.members
        serving = {address: run.service for run in servers for address in run.addresses}
        for client in (run for run in self.living if run.host in self._hosts):
            targets = client.read_targets()
            for address, known in client.remembered.items():
                reached = targets[address]["address"] if address in targets else address
                is_led = client.service in self.proxies or not known.fellows
                if (
                    known.service in due
                    and is_led
                    and not known.is_loose
                    and serving.get(reached) != known.service
                ):
                    self._note(f"{client} remembers {address} of {known}, and nothing serves at {reached}")

    def examine_down(self, project, hosts):
        """Examine some hosts after `down`."""
        for client in (run for run in self.living if run.host in {host.name for host in hosts}):
            if table := client.read_tables().get(project):
                self._note(f"`down` has left {table} in {client}")
        for container in (container for host in hosts for container in host.engine.containers):
            if container.labels.get(HOLD_LABEL) == project:
                self._note(f"`down` has left {container.name}")

    def explains(self, finding):
        """Return whether `check` is right to find fault with some addresses."""
        if finding.check == "placement.unpinned":
            return any(run.container.name in finding.containers for run in self.living if not run.is_pinned)
        is_untold = any(f"project {project}" in finding.seen for project in self.untold)
        return is_untold and finding.check.startswith("addresses.")

    def forget(self, project, *, keeps_pins):
        """Release the addresses of a project that goes down from all promises."""
        for run in (run for run in self.runs if run.project == project):
            run.is_loose |= not (run.is_pinned and keeps_pins)

    def lose_host(self, name, service=""):
        """Give up a host's containers for a fail-over, though they run on. "" ends that."""
        self.lost_host, self.failing_over = name, service
        for run in (run for run in self.living if run.host == name):
            run.is_given_up = True
            # No command can have seen an address that Docker has chosen since the last one.
            run.is_loose |= not run.is_pinned and run.project in self.untold
