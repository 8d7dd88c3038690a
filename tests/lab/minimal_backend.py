"""The smallest backend that passes the conformance suite: a swarm whose only manager is the first host."""

from dataclasses import replace

from overweave.backends.authoring import (
    MANAGER_PORT,
    PROOF_RECORDS,
    VXLAN_PORT,
    Checks,
    FleetFacts,
    InitSwarm,
    JoinSwarm,
    LeaveSwarm,
    OverlayDriverBackend,
    Planner,
    Refused,
    Removal,
    RemoveFile,
    RemoveNode,
    Stage,
    Traits,
    create_network,
    forget_deployment,
    gather_nodes,
    make_plan,
    make_plan_of,
    provide_images,
    record_first_state,
    records,
    remove_anchors,
    remove_gateway_bridge,
    remove_old_network,
    run_anchors,
)


def prepare_hosts(plan):
    for host in plan.facts.hosts.values():
        yield Stage("host", (*record_first_state(host), *provide_images(plan.fleet, host)))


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
        return replace(live, records=records(live.facts))


class Minimal(OverlayDriverBackend):
    traits = Traits(scope="swarm", attachable=True)
    checks, removal = MinimalChecks(), MinimalRemoval()

    def gather(self, session, hosts):
        first = session.fleet.names[0]
        swarm = gather_nodes(session.hosts[first].engine) if hosts[first].member.manager else None
        return FleetFacts(session.fleet, hosts, swarm=swarm)

    def is_member(self, host):
        return host.member.active

    def plan_deploy(self, facts, batch):
        network = (remove_old_network, create_network, run_anchors)
        return make_plan_of((prepare_hosts, join_swarm, *network), Planner(facts))


BACKEND = Minimal()
