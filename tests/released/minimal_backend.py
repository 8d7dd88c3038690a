"""The smallest backend that passes the conformance suite: a swarm whose only manager is the first host."""

from dataclasses import replace

from overweave.overlay.backend_checks import Checks
from overweave.overlay.images import forget_deployment, provide_images
from overweave.overlay.network import remove_anchors, remove_gateway_bridge
from overweave.overlay.phases import make_plan_of

from overweave.core.errors import Refused
from overweave.core.model import MANAGER_PORT, VXLAN_PORT
from overweave.overlay import planner
from overweave.overlay.backend import Backend
from overweave.overlay.backend_removal import Removal
from overweave.overlay.proof.proof_record import PROOF_RECORDS
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm import nodes, records
from overweave.remote.steps import InitSwarm, JoinSwarm, LeaveSwarm, RemoveFile, RemoveNode, Stage, make_plan


def prepare_hosts(plan):
    for host in plan.facts.hosts.values():
        yield Stage("host", (*planner.record_first_state(host), *provide_images(plan.fleet, host)))


def join_swarm(plan):
    manager = f"{plan.advertise[plan.via].address}:{MANAGER_PORT}"
    for name in plan.fleet.names:
        address = plan.advertise[name].address
        if plan.facts.hosts[name].member.there:
            continue
        if name == plan.via:
            yield Stage("swarm", (InitSwarm(name, "it is the first host", address, VXLAN_PORT),))
        else:
            yield Stage("swarm", (JoinSwarm(name, "it is new", address, plan.via, (manager,), False),))


def leave(facts, name):
    host = facts.hosts[name]
    steps = [step for step in remove_anchors(facts, "the host leaves") if step.host == name]
    steps += [LeaveSwarm(name, "it was asked for")] if host.member.there else []
    steps += remove_gateway_bridge(host, "the engine created it")
    proof = RemoveFile(
        name, "the host leaves", f"{PROOF_RECORDS}/{facts.fleet.network.name}", with_folder=True
    )
    steps += [proof] if host.before else []
    return Stage(name, (*steps, *forget_deployment(facts.fleet, host)))


def remove_node(facts, name):
    gone = (node for node in facts.nodes.values() if node.name == name)
    return Stage("node", tuple(RemoveNode(facts.fleet.names[0], "it is gone", n.id, name) for n in gone))


class MinimalRemoval(Removal):
    def plan_leave(self, session, live, name, address, *, disconnect):
        if live.facts.hosts[name].member.manager:
            raise Refused("it is the only manager", host=name)
        return make_plan(leave(live.facts, name), remove_node(live.facts, name)), address

    def plan_forget(self, session, live, name, host, address):
        return make_plan(remove_node(live.facts, name)), address

    def plan_destroy(self, facts, *, alone):
        return make_plan(*(leave(facts, name) for name in reversed(facts.fleet.names)))


class MinimalChecks(Checks):
    def with_records(self, session, live):
        return replace(live, records=records.records(live.facts))


class Minimal(Backend):
    scope, attachable = "swarm", True
    checks, removal = MinimalChecks(), MinimalRemoval()

    def gather(self, session, hosts):
        first = session.fleet.names[0]
        swarm = nodes.gather_nodes(session.hosts[first].engine) if hosts[first].member.manager else None
        return FleetFacts(session.fleet, hosts, swarm=swarm)

    def is_member(self, host):
        return host.member.active

    def plan_deploy(self, facts, batch):
        network = (planner.remove_old_network, planner.create_network, planner.run_anchors)
        return make_plan_of((prepare_hosts, join_swarm, *network), planner.Planner(facts))


BACKEND = Minimal()
