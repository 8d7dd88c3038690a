"""Random histories in which somebody also works on the hosts with `docker`.

1. `check` is red if handwork has broken a service's only container, and else names what differs.
2. It is not red for handwork that breaks nothing.
3. The command that it prints ends a finding, and `up` mends all that is broken.

promises.py sees to it that no data is lost on the way.
"""

from __future__ import annotations

from dataclasses import replace

from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.history import WEIGHTS, History
from tests.kernel.project_fleet.networks import Endpoint
from tests.kernel.project_fleet.operator import DONE
from tests.kernel.project_fleet.remedies import list_remedies

BREAKING = ("disconnect_container", "reconnect_without_name", "stop_container", "remove_container")
DIFFERING = ("force_recreation", "reconnect_with_name", "rename_container")
"""These break nothing yet."""
KINDS = (*BREAKING, *DIFFERING, "restart_container")
CHANCE_OF_MENDING = 0.7
"""Otherwise the next events meet the damage."""


class HandworkHistory(History):
    """Each history begins with three of the `KINDS` of handwork, which the seeds take in turn."""

    weights = WEIGHTS | {"work_by_hand": 25}

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self._first_kinds = [KINDS[(3 * seed + number) % len(KINDS)] for number in range(3)]

    def begin(self):
        places = (f"--place={name}={self.random.choice(self.hosts).name}" for name in ("db", "web", "api"))
        self.run_change(["up", *places], cuts=0, care=1)
        for kind in self._first_kinds:
            self.work_by_hand(kind)
            self.examine_files()

    def work_by_hand(self, kind=""):
        """Do one kind of handwork to a container of a whole shop, and see what comes of it."""
        if not self.is_settled and not self.away:
            self.run_change(["up"], cuts=0, care=1)
        if not self.is_settled or self.away:
            return
        must_mend = bool(kind) or self.random.random() < CHANCE_OF_MENDING
        for host, container in self.choose_running(("db", "web", "api", "reader")):
            kind = kind or self.random.choice(KINDS)
            self.log.append(f"by hand: {kind} {container.name} on {host.name}")
            containers = (c for at in self.hosts for c in at.engine.containers if c.is_running)
            is_alone = [c for c in containers if c.service == container.service] == [container]
            getattr(self, kind)(host, container)
            self.clients.settle()
            self.is_settled = kind not in BREAKING
            findings = self._examine_findings(kind, container, is_alone=is_alone)
            if must_mend and findings:
                self._mend(container.service, findings[0])

    def explains(self, finding):
        renamed = {c.given_name for host in self.hosts for c in host.engine.containers}
        is_of_name = finding.severity == "warning" and not renamed.isdisjoint(finding.containers)
        return (finding.check == "placement.differs" and is_of_name) or super().explains(finding)

    def _list_findings(self, service):
        findings = tool.list_findings(self.open_session())
        return [f for f in findings if f.check.startswith("placement.") and service in f.seen]

    def _examine_findings(self, kind, container, *, is_alone):
        findings = self._list_findings(container.service)
        is_red = any(finding.severity == "error" for finding in findings)
        if kind in (*BREAKING, *DIFFERING) and not findings:
            self.broken.append(f"`check` says nothing of {container.name}")
        elif kind in BREAKING and is_alone and not is_red:
            self.broken.append(f"`check` is green without {container.name}: {findings[0].seen}")
        elif kind not in BREAKING and is_red:
            self.broken.append(f"`check` is red although nothing is broken: {findings[0].seen}")
        return findings

    def _mend(self, service, finding):
        """Type the command that a finding prints, or else `up`."""
        self.log.append(f"check: {finding.seen} -> {finding.fix}")
        words = next(iter(list_remedies(finding.fix)), ["up"])
        if self.run_change(words, cuts=0, care=1) != DONE:
            self.broken.append(f"the first remedies don't mend {service}: {self.error}")
        # Another replica may have started without a pin, when an earlier run was cut off.
        if remaining := [f for f in self._list_findings(service) if f == finding or not self.explains(f)]:
            self.broken.append(f"the advice of `check` has not helped: {remaining[0].seen}")
        for host in self.hosts:
            for container in (c for c in host.engine.containers if c.service == service):
                endpoint = container.endpoints.get(NETWORK, Endpoint())
                if not (container.is_running and endpoint.addresses and service in endpoint.aliases):
                    self.broken.append(f"nobody reaches {container.name} on {host.name} by its name")

    # The kinds of handwork.

    def force_recreation(self, host, container):
        words = ("up", "--detach", "--no-deps", "--force-recreate", container.service)
        host.engine.run("/srv/overweave/shop", "compose", *words)

    def disconnect_container(self, host, container):
        # For the clients, what had the address has ended.
        for run in (run for run in self.clients.runs if run.container is container):
            run.container = replace(container, state="exited", sandbox=None)
        host.engine.run("/", "network", "disconnect", NETWORK, container.name)

    def reconnect_without_name(self, host, container):
        self.disconnect_container(host, container)
        host.engine.run("/", "network", "connect", NETWORK, container.name)

    def reconnect_with_name(self, host, container):
        self.disconnect_container(host, container)
        host.engine.run("/", "network", "connect", f"--alias={container.service}", NETWORK, container.name)

    def rename_container(self, host, container):
        host.engine.run("/", "rename", container.name, f"renamed-{next(self.numbers)}")

    def restart_container(self, host, container):
        host.engine.restart_container(container)

    def stop_container(self, host, container):
        host.engine.run("/", "stop", container.name)

    def remove_container(self, host, container):
        host.engine.run("/", "rm", "--force", container.name)
