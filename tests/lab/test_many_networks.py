"""A further network costs few commands, is proven with all others in one call, and only once."""

import re
import sys

import pytest
from benchmarks.phases import COMMAND, count_requests
from tests.lab.bed import CHECKOUT
from tests.lab.marks import CURRENT
from tests.lab.swarms import create_swarm_bed
from tests.unit.cli.test_deployment_imports import LIST_MODULES, find_unwanted_modules

pytestmark = pytest.mark.lab
CACHE = "/run/overweave/cache"


def deploy_networks(bed, count, **more):
    networks = {f"n{number}": {"enable_ipv6": number == 3} for number in range(count)}
    project = {"name": "shop", "services": {"web": {"image": bed.image, "networks": list(networks)}}}
    return bed.deploy("--compose", str(bed.write("compose.yaml", project | {"networks": networks})), **more)


def count_commands(bed):
    """Count the shell commands for each host in the last deployment."""
    log = max(bed.home.rglob("*-deploy-overlay-*.log"), key=lambda path: path.stat().st_mtime)
    return count_requests(log.read_text(), COMMAND).total() / len(bed.hosts)


def require_constant_commands(bed):
    deploy_networks(bed, 2).ok()
    for_two = count_commands(bed)
    added = deploy_networks(bed, 7).ok()
    assert count_commands(bed) == for_two <= 29
    assert re.findall("proof: .*", added.err) == ["proof: 2 directed pairs on each of 5 networks"]
    assert re.findall(r"2 of 2 directed pairs green on shop_n(\d)", added.out) == list("23456")
    assert "proof" not in deploy_networks(bed, 7).ok().err
    assert count_commands(bed) == 8


def require_no_unwanted_modules(bed):
    ran = bed.fab("-c", LIST_MODULES, "deploy-overlay", program=sys.executable).ok()
    assert "nothing to do" in ran.out
    assert find_unwanted_modules(ran.out) == []


def require_hidden_anchors(bed):
    assert "overweave-anchor-" not in bed.fab("networks", "--tree").ok().out
    assert "overweave-anchor-" in bed.fab("networks", "--tree", "--verbose").ok().out
    assert re.search(r"shop_n3 .* 0 on host", bed.fab("networks").ok().out)

    page = (CHECKOUT / "docs/containers.md").read_text().partition("## Hide the anchors")[2]
    hiding, showing = re.findall(r"(?m)(?:^    |`)(docker ps [^`\n]+)", page)[:2]
    bed.do("host1", f"docker run -d --name app --network shop_n3 {bed.image} sleep 1d")
    everything, without_anchors, anchors = (
        {row.split()[-1] for row in bed.do("host1", command).splitlines()[1:]}
        for command in ("docker ps", hiding, showing)
    )
    assert (without_anchors, anchors, len(anchors)) == ({"app"}, everything - {"app"}, 8)
    assert re.search(r"shop_n3 .* 1 on host1", bed.fab("networks").ok().out)
    bed.do("host1", "docker rm -f app")


def require_rollback_of_concurrent_steps(bed):
    """One of three anchors can't start, because a user's container has its name."""
    bed.do("host2", f"docker create --name overweave-anchor-shop_n8-host2 {bed.image} true")
    list_all = "docker ps -aq | sort; docker network ls -q | sort"
    before = [bed.do(host.name, list_all) for host in bed.hosts]
    failed = deploy_networks(bed, 10)
    assert "changes rolled back on host1, host2" in failed.said, failed
    assert [bed.do(host.name, list_all) for host in bed.hosts] == before
    bed.do("host2", "docker rm overweave-anchor-shop_n8-host2")


def test_networks_are_deployed_proven_and_rolled_back_together(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": "routed"})
        bed.fab("preflight").ok()
        bed.do("host1", f"test ! -e {CACHE}")
        bed.deploy().ok()
        assert bed.do("host1", f"stat -c %a {CACHE}") == "700\n"
        require_constant_commands(bed)
        require_no_unwanted_modules(bed)
        require_hidden_anchors(bed)
        require_rollback_of_concurrent_steps(bed)
        bed.fab("destroy-overlay", "--yes").ok()
        bed.do("host1", f"flock /run/overweave/lock test ! -e {CACHE}")
