"""A routed host that was removed as dead closes its containers, if it may have an old copy of data."""

import json

import pytest
from tests.kernel.namespaces import assert_arrives, assert_dropped

from overweave.agent.model.record_format import locate_record, make_empty_record
from overweave.agent.model.routed_config import SHUT_OUT_TABLE
from overweave.backends.routed.facts.routed import CONFIG
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.kernel


def place_database(host, *, has_data, is_exclusive=False):
    record = make_empty_record() | {"host": "host2"}
    record["placement"] |= {"services": {"db": ["host2"]}, "stateful": ["db"] * has_data}
    record["placement"]["exclusive"] = ["db"] * is_exclusive
    host.sh("mount -t tmpfs none /srv; mkdir -p /srv/overweave/.state")
    host.find_file(locate_record("shop")).write_text(json.dumps(record))


def restart_agent(host, config):
    host.stop_agent()
    host.find_file(CONFIG).write_text(config.text())
    host.start_agent()


def remove_host2(fleet):
    staying, lost = fleet.host1.config.members
    restart_agent(fleet.host1, fleet.host1.config._replace(members=(staying,), retired=(lost,), serial=2))
    wait_for(lambda: "removed" in str(fleet.host2.read_state().get("unheard")), 30, "the refusal")


def test_removed_host_with_data_closes_its_containers_until_it_is_added_again(fleet):
    host = fleet.host2
    place_database(host, has_data=True)
    db, web = host.run("db"), host.run("web")
    remove_host2(fleet)
    for address in db.addresses:
        assert_dropped(web, db, address)
        assert_dropped(host, db, address)
    host.sh("nft flush ruleset")
    wait_for(lambda: f"bridge {SHUT_OUT_TABLE}" in host.sh("nft list tables"), 30, "the tables' return")

    host.stop_agent()
    restart_agent(fleet.host1, fleet.host1.config)
    assert_dropped(web, db)
    host.start_agent()
    host.await_agent()
    assert_arrives(web, db)


def test_host_that_was_added_again_ignores_a_peer_that_has_missed_that(fleet):
    host = fleet.host2
    place_database(host, has_data=True)
    db, web = host.run("db"), host.run("web")
    restart_agent(host, host.config._replace(serial=3))
    remove_host2(fleet)
    assert_arrives(web, db)


def test_removed_host_without_data_goes_on(fleet):
    place_database(fleet.host2, has_data=False)
    db, web = fleet.host2.run("db"), fleet.host2.run("web")
    remove_host2(fleet)
    assert_arrives(web, db)


def test_removed_host_with_a_service_that_must_never_run_twice_closes_its_containers(fleet):
    place_database(fleet.host2, has_data=False, is_exclusive=True)
    db, web = fleet.host2.run("db"), fleet.host2.run("web")
    remove_host2(fleet)
    assert_dropped(web, db)
