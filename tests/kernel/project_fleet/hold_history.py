"""Random histories in which the shop has a server that stops first, and the tool dies while it is held.

1. Whatever a hold has left on the hosts ends by itself within a minute.
2. A command that ends by itself, well or not, leaves nothing of its holds. A successful one also removes
   those of earlier commands.
"""

from __future__ import annotations

import itertools

from tests.kernel.project_fleet.clients import HOLD_LABEL
from tests.kernel.project_fleet.history import WEIGHTS, History
from tests.kernel.project_fleet.operator import CUT, DONE, FAILED

from overweave.agent.linux.holds import read_holds
from overweave.core.errors import ConnectionProblem

HOLD_WEIGHTS = {"release_cache": 5, "kill_during_hold": 10}
OTHER_EVENTS = ("run_rollback", "run_drain", "run_restart", "crash_container", "run_by_hand", "run_down")
MINUTE = 60


def list_held_ports(hosts):
    """Return the name of each container that is held, with each `HeldPort` in its kernel."""
    found = []
    for container in (c for host in hosts for c in host.engine.containers if c.sandbox):
        with container.sandbox.entered():
            found += ((container.name, held) for own in read_holds().values() for held in own)
    return found


def list_keepers(hosts):
    holders = (c for host in hosts for c in host.engine.containers if HOLD_LABEL in c.labels)
    return [holder for holder in holders if any(own.aliases for own in holder.endpoints.values())]


def cut_all_connections(hosts, request, messages):
    """Let the tool die, some messages after it has sent a request."""
    count, has_begun = itertools.count(), False

    def count_message(data):
        nonlocal has_begun
        has_begun |= f'["{request}"'.encode() in data
        if has_begun and next(count) >= messages:
            raise ConnectionProblem("the connection has ended", host=hosts[0].name)
        return data

    for host in hosts:
        host.on_send = count_message


class HoldHistory(History):
    """``orphans`` counts the holds that a dead tool has left."""

    weights = {name: WEIGHTS[name] for name in OTHER_EVENTS} | HOLD_WEIGHTS

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self.orphans = 0
        self.write_cache()

    def write_cache(self, **environment):
        environment |= {"LISTENS": "5000", "N": str(next(self.numbers))}
        self.checkout.more["cache"] = {"image": "cache", "environment": environment}
        self.checkout.write()

    def begin(self):
        self.run_change(["up"], cuts=0)
        self.kill_during_hold("await_quiet")

    def release_cache(self):
        self.write_cache()
        self.log.append("the cache gets a new version")
        self.run_change(["up"])

    def kill_during_hold(self, request=""):
        self.write_cache()
        messages = 0 if request else self.random.randrange(20)
        request = request or self.random.choice(("keep_names", "await_quiet"))
        self.log.append(f"the tool dies {messages} messages after {request}")
        cut_all_connections(self.hosts, request, messages)
        self.run_change(["up"], cuts=0)

    def _run_once(self, words, cuts):
        was_clean = not self._list_leftovers()
        ending, left = super()._run_once(words, cuts), self._list_leftovers()
        self.orphans += ending == CUT and bool(list_held_ports(self.hosts))
        if lasting := [what for what, seconds in left if not 0 < seconds < MINUTE]:
            self.broken.append(f"this does not end within a minute: {lasting}")
        if left and ((ending == DONE and self.task == "up") or (ending in (DONE, FAILED) and was_clean)):
            self.broken.append(f"{self.task} has left {left}")
        return ending

    def _list_leftovers(self):
        """Return what holds have left, each with the seconds until it ends."""
        ports = ((f"{name} waits for {held[:2]}", held.seconds) for name, held in list_held_ports(self.hosts))
        return [*ports, *((c.name, int(c.config["command"][0])) for c in list_keepers(self.hosts))]
