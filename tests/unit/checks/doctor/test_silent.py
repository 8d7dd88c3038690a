"""An unreachable host is a fault, and findings that merely follow from its absence are suppressed."""

from __future__ import annotations

from dataclasses import replace

from overweave.backends.cluster_store.steps.endpoints import DisconnectEndpoint
from overweave.checks.doctor.silent import add_silent_host_faults
from overweave.core.errors import LoginProblem, Unreachable
from overweave.core.findings import error, warning
from overweave.core.not_asked import UnreachableHosts
from overweave.fleet.fault import Fault

HOST2_UNREACHABLE = UnreachableHosts(
    ("host1", "host2"), {"host2": Unreachable("no answer", hint="is the host up?")}
)


def test_unreachable_host_is_reported_first_with_fix():
    other = Fault(error("gossip.islands", "two islands"))
    named, left = add_silent_host_faults([other], HOST2_UNREACHABLE)
    its = named.finding
    assert (its.check, its.severity, its.host) == ("host.silent", "error", "host2")
    assert its.seen == "it was not asked: no answer"
    assert its.fix == "is the host up? if it won't come back: `overweave remove-host host2 --dead`"
    assert left == other
    assert add_silent_host_faults([other], UnreachableHosts(("host1", "host2"))) == (other,)


def test_host_that_refuses_the_login_is_not_taken_for_dead():
    missing = UnreachableHosts(("host1", "host2"), {"host2": LoginProblem("expired", hint="log in once")})
    assert [fault.finding.fix for fault in add_silent_host_faults([], missing)] == ["log in once"]


def test_endpoints_of_unreachable_host_are_not_reported_stale():
    step = DisconnectEndpoint("host1", "it is stale", "e1", "web", "n1", "overweave", gone="10.0.0.12")
    stale = Fault(error("endpoints.stale", "web has no container"), (step,))
    stranger = Fault(warning("nodes.strangers", "an engine at 10.0.0.12 is not in the inventory"))
    node = Fault(warning("swarm.others", "node host2, which is none of these hosts, is down"))
    assert len(add_silent_host_faults([stale, stranger, node], HOST2_UNREACHABLE)) == 1
    assert add_silent_host_faults([stale, stranger], UnreachableHosts()) == (stale, stranger)


def test_unreachable_store_host_suggests_recovery_not_redeployment():
    gone = Fault(
        error("store.leader", "no store runs on any of these hosts", fix="`overweave deploy-overlay`")
    )
    backups = Fault(error("store.backups", "no timer", fix="`overweave deploy-overlay`", host="host1"))
    host, store = add_silent_host_faults([gone, backups], replace(HOST2_UNREACHABLE, store=("host2",)))
    assert host.finding.seen == "it was not asked: no answer; it has a server of the store"
    assert store.finding.fix == "bring back host2: servers of the store are there"
    assert add_silent_host_faults([gone, backups], HOST2_UNREACHABLE)[1:] == (gone, backups)
