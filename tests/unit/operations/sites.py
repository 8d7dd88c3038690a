"""Simulated sites with a project, on which the operations have work."""

from __future__ import annotations

from tests.golden.sessions import open_session
from tests.golden.site import Site, SiteHost, inventory_of
from tests.golden.test_plans import converge_site, deploy, make_deployed_site

from overweave.agent.model.record_format import make_empty_record
from overweave.backends.cluster_store.backup.save import take_store_backup
from overweave.checks.gather import gather_facts
from overweave.operations.migrate.operation import Migrate
from overweave.remote.facts.installed.projects import ProjectFacts
from overweave.remote.facts.installed.tuning import FILES, QUEUE
from overweave.remote.facts.system.before import MIGRATION_FILE
from overweave.remote.steps import WriteSecret

PROJECT = "shop"
SWARM = {"backend": "swarm", "store": {}, "images": {}}
CONSUL = {"backend": "consul", "store": {"servers": 3}, "images": {}}


def add_project(site, hosts=None, **placement):
    """Give the deployed hosts the records of a project, whose `web` is placed on host1 and host2."""
    record = make_empty_record()
    record["placement"] |= {"serial": 1, "written": 1, "services": {"web": ["host1", "host2"]}} | placement
    for name, box in site.boxes.items():
        if box.before:
            box.projects = ProjectFacts({PROJECT: record | {"host": name}}, books={PROJECT: {}})
    return site


def make_site(settings, count=4, **more):
    return add_project(make_deployed_site(inventory_of(count, **settings | more)))


def make_swarm_with_a_new_host():
    deploy(site := Site(inventory_of(4, **SWARM)), 3)
    return add_project(site)


def make_swarm_that_wants_another_subnet():
    site = make_site(SWARM)
    site.wanted |= {"network": {"subnet": "10.212.0.0/16"}}
    return site


def make_swarm(**more):
    return make_site(SWARM, **more)


def make_consul_site():
    return make_site(CONSUL)


def lose_hosts(site, *names):
    """Power hosts off, and take them out of the inventory."""
    for name in names:
        site.boxes[name].running = False
    site.wanted |= {"hosts": {name: its for name, its in site.wanted["hosts"].items() if name not in names}}
    return site


def make_swarm_with_a_dead_host():
    return lose_hosts(make_swarm(), "host4")


def make_swarm_with_a_lost_service():
    site = add_project(make_swarm(), services={"db": ["host4"]})
    site.boxes["host4"].running = False
    return site


def make_swarm_with_a_replaced_machine():
    site = make_swarm()
    old = site.boxes["host2"]
    site.nodes[old.member["node"]] |= {"gone": True}
    site.boxes["host2"] = SiteHost("host2", old.address)
    return site


def make_swarm_without_quorum():
    site = make_swarm()
    managers = [box for box in site.boxes.values() if box.manages]
    for box in managers:
        box.member |= {"remotes": tuple(f"{manager.at}:2377" for manager in managers)}
    return lose_hosts(site, "host2", "host3")


def make_swarm_with_a_moved_host():
    site = make_swarm()
    box = site.boxes["host4"]
    box.interfaces = {"eth0": [1500, "10.0.0.99/24"]}
    box.address = box.reached_at = "10.0.0.99"
    site.wanted["hosts"]["host4"] = {"address": box.address}
    return site


def make_swarm_with_autolock():
    site = make_swarm()
    site.autolock = True
    return site


def make_swarm_with_a_locked_manager():
    site = make_swarm_with_autolock()
    site.boxes["host2"].member |= {"state": "locked"}
    return site


def make_swarm_in_a_tunnel():
    return make_swarm(underlay="wireguard", monitor=True)


def make_consul_site_without_quorum():
    return lose_hosts(make_site(CONSUL, 5), "host2", "host3")


def make_consul_site_with_a_stopped_store():
    site = make_site(CONSUL, store={"servers": 1})
    site.boxes["host1"].containers["consul"][1] = False
    return site


def take_backup():
    gather_facts(session := open_session(make_consul_site()))
    return take_store_backup(session)


def make_swarm_that_lacks_a_network():
    """It has one host, because a proof between more would start containers."""
    site = make_site(SWARM, 1)
    site.wanted |= {"networks": {"backend": {"driver": "overlay"}}}
    return site


def make_swarm_that_leaves_its_tunnel():
    site = make_swarm()
    site.wanted |= {"underlay": "wireguard"}
    converge_site(site)
    del site.wanted["underlay"]
    return site


def make_swarm_with_a_stopped_anchor():
    site = make_swarm()
    site.boxes["host1"].containers["overweave-anchor-overweave-host1"][1] = False
    return site


def make_tuned_swarm():
    site = make_swarm()
    site.boxes["host2"].tuned = [FILES[QUEUE]]
    return site


def make_store_with_a_client():
    site = make_site(CONSUL, 3, backend="auto", store={"servers": 1})
    site.boxes["host2"].containers["shop-web-1"] = ["web", True, {}, ["overweave"]]
    return site


def make_migrated_swarm():
    """Return a swarm whose hosts still have the records with which a migration begins, and the store."""
    former = make_site(CONSUL, 3, store={"servers": 1})
    site = make_site(SWARM, 3)
    for step in Migrate("swarm").propose(open_session(former)).plan.steps:
        if isinstance(step, WriteSecret) and step.path == MIGRATION_FILE:
            record = step.content.reveal().replace("id of overweave", "id in the store")
            site.boxes[step.host].migration = record
    site.boxes["host1"].containers["consul"] = former.boxes["host1"].containers["consul"]
    return site
