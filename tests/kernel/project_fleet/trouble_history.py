"""Random histories in which a disk fills, or a service begins to crash in a loop, during a release.

However the command ends, each service that ran before runs afterwards, and none is left merely created.
"""

from __future__ import annotations

import itertools

from tests.kernel.project_fleet.history import WEIGHTS, History
from tests.kernel.project_fleet.operator import DONE

from overweave.agent.model.placement import ROOT

TROUBLE_WEIGHTS = {"fill_disk": 8, "crash_in_a_loop": 6}
OTHER_EVENTS = ("write_some_row", "update_blog", "run_restart")
MEGABYTES, MAX_REQUESTS = 16, 250
"""The size of each host's disk for projects, and about how often a release asks its busiest engine."""


class TroubleHistory(History):
    """``troubles`` has those that have struck during a command."""

    weights = {name: WEIGHTS[name] for name in OTHER_EVENTS} | TROUBLE_WEIGHTS

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self.troubles = []
        for host in hosts:
            host.add_disk(ROOT, MEGABYTES)

    def begin(self):
        self.write_release()
        self.run_change(["up"], cuts=0)
        self.play(*TROUBLE_WEIGHTS)

    def write_release(self):
        self.checkout.version += 1
        environment = {"LISTENS": "5000", "VERSION": str(self.checkout.version)}
        self.checkout.more["cache"] = {"image": "cache", "environment": environment, "restart": "always"}
        self.checkout.write()

    def explains_failure(self, error):
        return super().explains_failure(error) or "service cache" in str(error)

    def fill_disk(self):
        def fill(host):
            host.do(f"cat /dev/zero > {ROOT}/lost+found/filler 2> /dev/null || :")
            return True

        self.checkout.fault = self.random.choice(("", "api"))
        self._release_with("a disk fills", fill)
        self.checkout.fault = ""
        for host in self.hosts:
            host.do(f"rm -f {ROOT}/lost+found/filler")
        self._release_well()

    def crash_in_a_loop(self):
        def crash(host):
            new = [c for _, c in self.list_running("cache") if c not in former]
            for container in new:
                container.state, container.exit_code, container.restart_codes = "restarting", 1, [1] * 5
                container.leave_networks()
            return bool(new)

        former = [container for _, container in self.list_running("cache")]
        self._release_with("the cache crashes", crash, MAX_REQUESTS // 2)
        self._release_well()

    def _release_with(self, trouble, strike, latest=MAX_REQUESTS):
        """Deploy a version, and try ``strike`` from some request to the cache's engine on, until it has."""
        ((host, _),), count, has_struck = self.list_running("cache"), itertools.count(), False
        moment = self.random.randrange(latest)

        def count_request(path):
            nonlocal has_struck
            has_struck = has_struck or (next(count) >= moment and strike(host))

        self.write_release()
        self.log.append(f"{trouble} at request {moment} on {host.name}, fault {self.checkout.fault!r}")
        before, host.engine.on_get = self._list_running_services(), count_request
        try:
            self.is_settled = self._run_once(["up"], cuts=0) == DONE
        finally:
            host.engine.on_get = lambda path: None
        self.troubles += [trouble] * has_struck
        self.log.append(f"    after {next(count)} requests")
        # A crash after the run's last look is `check`'s to find.
        if not self.is_settled and "is back at release" not in str(self.error):
            self.broken.append(f"the way back has not worked: {self.error}")
        if stopped := before - self._list_running_services() - ({"cache"} if self.is_settled else set()):
            self.broken.append(f"{sorted(stopped)} does not run after {trouble}")

    def _release_well(self):
        self.write_release()
        if self.run_change(["up"], cuts=0) != DONE:
            self.broken.append(f"the next release fails: {self.error}")

    def _list_running_services(self):
        return {c.service for host in self.hosts for c in host.engine.containers if c.is_running} - {""}
