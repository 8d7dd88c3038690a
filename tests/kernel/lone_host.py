"""host2 of an in-memory site, with the links, routes and rules of a real network namespace."""

from __future__ import annotations

import re
import subprocess
from contextlib import contextmanager
from dataclasses import replace

from tests.kernel.spaces import PREFIX, run_checked
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE

from overweave.checks.doctor.checks import run_doctor_checks
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.core.command import CommandResult
from overweave.network.underlay.expected_routes import list_expected_flows
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.net import forwarding, interfaces, namespaces, routing, vxlan_devices

HOST = "host2"
NAMESPACE_NAME = f"{PREFIX}alone"
NETNS_EXEC = ("ip", "netns", "exec", NAMESPACE_NAME)
SETUP = """
ip link set lo up
ip link add eth0 up type veth peer wire
ip link set wire up
sysctl -q net.ipv4.ip_forward=1
ip address add 10.0.0.12/24 dev eth0
"""


class IsolatedNamespace:
    """A network namespace with no link to any other, so that no packet leaves it."""

    def sh(self, script):
        done = subprocess.run((*NETNS_EXEC, "sh", "-ec", script), capture_output=True, text=True)
        assert done.returncode == 0, f"{script}: {done.stderr}"
        return done.stdout

    def ask(self, *queries):
        done = ((q, subprocess.run((*NETNS_EXEC, *q.words), capture_output=True, text=True)) for q in queries)
        return tuple(CommandResult(query, run.returncode, run.stdout, run.stderr) for query, run in done)

    def type_remedy(self, finding):
        """Run the first `ip` command of a finding's fix, and return the output."""
        return self.sh(re.search(r"`((?:ip|for) [^`]+)`", finding.fix)[1])

    def gather(self, facts):
        """Return the facts with host2's taken from the namespace. The other hosts have no fault."""
        answers = ask_all(self, interfaces.question, routing.policy_routes_question, vxlan_devices.question)
        host = replace(
            facts.hosts[HOST],
            interfaces=answers[interfaces.question],
            policy_routes=answers[routing.policy_routes_question],
        )
        facts = replace(facts, hosts={**facts.hosts, HOST: host})
        lookups = routing.RouteLookups(list_expected_flows(facts)[HOST])
        machine = replace(
            HEALTHY_MACHINE,
            routing=lookups.gather_routing(self, ask_all(self, *lookups.questions)),
            forwarding=ask_all(self, forwarding.question)[forwarding.question],
            vxlans=answers[vxlan_devices.question],
        )
        return replace(facts, machines=dict.fromkeys(facts.hosts, HEALTHY_MACHINE) | {HOST: machine})

    def preflight(self, facts):
        return _without_notes(run_preflight_checks(self.gather(facts)))

    def doctor(self, overlay):
        """Return the faults that doctor finds in an `Overlay` whose host2 is this namespace."""
        look = namespaces.build_namespace_query("")
        overlay.hosts[2] = namespaces.parse_host_namespaces(*self.ask(look.query), look.mark, HOST)[
            namespaces.HOST_NAMESPACE
        ]
        live = overlay.live()
        return run_doctor_checks(replace(live, facts=self.gather(live.facts)).with_fleet(overlay.site.fleet))


def _without_notes(found):
    return [finding for finding in found if finding.severity.value != "note"]


def summarize_finding(finding):
    return finding.severity.value, finding.check, finding.host, finding.seen


@contextmanager
def create_isolated_namespace():
    _remove_namespace()
    try:
        run_checked("ip", "netns", "add", NAMESPACE_NAME)
        kernel = IsolatedNamespace()
        kernel.sh(SETUP)
        yield kernel
    finally:
        _remove_namespace()


def _remove_namespace():
    """Delete the namespace, even if a killed run left it."""
    subprocess.run(("ip", "netns", "del", NAMESPACE_NAME), capture_output=True)
