"""host2 of a site of values, with the links, routes and rules of a real network namespace."""

from __future__ import annotations

import re
import subprocess
from contextlib import contextmanager
from dataclasses import replace

from tests.kernel.spaces import PREFIX, must
from tests.unit.overlay.preflight.test_machines import CLEAN

from overweave.core.command import Result
from overweave.overlay.doctor.checks import faults
from overweave.overlay.flows import flows
from overweave.overlay.preflight.checks import findings
from overweave.remote.facts import interfaces, namespaces, routing, vxlan_devices
from overweave.remote.facts.question import ask_all

HOST = "host2"
NAME = f"{PREFIX}alone"
INSIDE = ("ip", "netns", "exec", NAME)
SETUP = """
ip link set lo up
ip link add eth0 up type veth peer wire
ip link set wire up
ip address add 10.0.0.12/24 dev eth0
"""


class Kernel:
    """The namespace has no link to another one, so no packet leaves it."""

    def sh(self, script):
        done = subprocess.run((*INSIDE, "sh", "-ec", script), capture_output=True, text=True)
        assert done.returncode == 0, f"{script}: {done.stderr}"
        return done.stdout

    def ask(self, *queries):
        done = ((q, subprocess.run((*INSIDE, *q.words), capture_output=True, text=True)) for q in queries)
        return tuple(Result(query, run.returncode, run.stdout, run.stderr) for query, run in done)

    def type_remedy(self, finding):
        """Runs the first `ip` command of its fix, and returns the output."""
        return self.sh(re.search(r"`((?:ip|for) [^`]+)`", finding.fix)[1])

    def gather(self, facts):
        """The facts with those of the namespace for host2. The other hosts have no fault."""
        answers = ask_all(self, interfaces.question, routing.policy_routes, vxlan_devices.question)
        host = replace(
            facts.hosts[HOST],
            interfaces=answers[interfaces.question],
            policy_routes=answers[routing.policy_routes],
        )
        facts = replace(facts, hosts={**facts.hosts, HOST: host})
        lookups = routing.RouteLookups(flows(facts)[HOST])
        machine = replace(
            CLEAN,
            routing=lookups.routing(self, ask_all(self, *lookups.questions)),
            vxlans=answers[vxlan_devices.question],
        )
        return replace(facts, machines=dict.fromkeys(facts.hosts, CLEAN) | {HOST: machine})

    def preflight(self, facts):
        return _without_notes(findings(self.gather(facts)))

    def doctor(self, overlay):
        """The faults of an `Overlay`."""
        look = namespaces.ask("")
        overlay.hosts[2] = namespaces.all_of_host(*self.ask(look.query), look.mark, HOST)[namespaces.HOST]
        live = overlay.live()
        return faults(replace(live, facts=self.gather(live.facts)).with_fleet(overlay.site.fleet))


def _without_notes(found):
    return [finding for finding in found if finding.severity.value != "note"]


def summary(finding):
    return finding.severity.value, finding.check, finding.host, finding.seen


@contextmanager
def alone():
    _remove()
    try:
        must("ip", "netns", "add", NAME)
        kernel = Kernel()
        kernel.sh(SETUP)
        yield kernel
    finally:
        _remove()


def _remove():
    """Also what a killed run left."""
    subprocess.run(("ip", "netns", "del", NAME), capture_output=True)
