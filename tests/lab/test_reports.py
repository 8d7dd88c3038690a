"""Reports from lab hosts.

All formats of one proof agree, an unwritable file is reported at once, and networks are listed as engines and
kernels have them.
"""

from __future__ import annotations

import json
import re
from xml.etree import ElementTree

import pytest
from jsonschema import Draft202012Validator
from prometheus_client.parser import text_string_to_metric_families
from tests.lab.bed import CHECKOUT
from tests.lab.outcome import ALL_PAIRS_GREEN, load_json_report
from tests.lab.overlays import list_overlay_namespaces, read_network_id
from tests.lab.slot import NET

pytestmark = pytest.mark.lab


def test_every_connectivity_report_format_covers_all_host_pairs(deployed):
    files = {kind: deployed.folder / f"proof.{kind}" for kind in ("json", "junit", "prometheus", "html")}
    options = [word for kind, path in files.items() for word in (f"--{kind}", str(path))]
    assert ALL_PAIRS_GREEN in deployed.fab("validate-overlay", *options).ok().out

    report = load_json_report(files["json"])
    Draft202012Validator(load_json_report(CHECKOUT / "docs/reference/proof.schema.json")).validate(report)
    assert {(p["from"], p["to"], p["green"]) for p in report["pairs"]} == {
        (a, b, True) for a in report["hosts"] for b in report["hosts"] if a != b
    }
    suites = ElementTree.fromstring(files["junit"].read_text())
    passed = {
        (suite.get("name"), case.get("name"))
        for suite in suites
        for case in suite.iter("testcase")
        if len(case) == 0
    }
    assert passed >= {
        (f"overlay {check}", f"{p['from']} -> {p['to']}")
        for p in report["pairs"]
        for check in p["checks"]
        if check in report["checks"]
    }
    metrics = {m.name: m.samples for m in text_string_to_metric_families(files["prometheus"].read_text())}
    assert [s.value for s in metrics["overweave_proof_green"]] == [1]
    assert [s.value for s in metrics["overweave_pair_green"]] == [1] * 6
    page = files["html"].read_text()
    drawn = json.loads(page.partition('id="data">')[2].partition("</script>")[0])
    assert (drawn["green"], drawn["hosts"], len(drawn["pairs"])) == (True, report["hosts"], 6)

    again = deployed.deploy("--html", str(files["html"])).ok()
    assert ALL_PAIRS_GREEN in again.out, "with nothing to change, it tests for the sake of the page"
    assert files["html"].read_text() != page


@pytest.mark.parametrize("task", ["validate-overlay", "deploy-overlay"])
def test_unwritable_report_file_is_refused_before_connecting(bed, task):
    ran = bed.fab(task, "--html", "/nowhere/proof.html")
    assert (ran.status, ran.out) == (2, "")
    assert ran.err == (
        "overweave: --html /nowhere/proof.html: No such file or directory\n"
        "  -> name a file that can be written\n"
    )


# An engine that was killed leaves such when its store is away; the tool would rightly tell of them.
REMOVE_ORPHANED_NAMESPACES = """\
used=$(docker ps -q | xargs -r docker inspect -f '{{.NetworkSettings.SandboxKey}}')
for file in /var/run/docker/netns/????????????; do
  case ${file##*/} in *[-_]*) continue ;; esac
  case $used in *"$file"*) ;; *) umount -l "$file" 2> /dev/null || :; rm -f "$file" ;; esac
done
"""
CREATE_SHOP = """\
docker network create --internal shop > /dev/null
docker run -d --name web --network overweave $1 sleep 100000
docker run -d --name sidecar --network container:web $1 sleep 100000
docker run -d --name bare --network host $1 sleep 100000
docker run -d --name db --network shop $1 sleep 100000
docker create --name rests --network shop $1
"""
REMOVE_SHOP = "docker rm -f web sidecar bare db rests; docker network rm shop"


@pytest.fixture
def shop(deployed):
    """Start containers on host1: on the overlay, sharing that container's sandbox, in host mode, and on a
    bridge."""
    image = deployed.wanted()["images"]["probe"]
    for host in deployed.hosts:
        deployed.do(host.name, REMOVE_ORPHANED_NAMESPACES)
    deployed.do("host1", CREATE_SHOP.replace("$1", image))
    deployed.undo.append(lambda: deployed.do("host1", REMOVE_SHOP))
    return deployed


def test_networks_report_matches_engine_and_kernel_state(shop):
    before = shop.state()
    file = shop.folder / "networks.json"
    tree = shop.fab("networks", "--tree", "--json", str(file)).ok().out
    assert shop.state() == before
    report = load_json_report(file)
    Draft202012Validator(load_json_report(CHECKOUT / "docs/reference/networks.schema.json")).validate(report)
    assert (report["complete"], report["wrong"], report["notes"]) == (True, [], [])

    engines = {
        name: {
            n["Name"]: n for n in json.loads(shop.do(name, "docker network inspect $(docker network ls -q)"))
        }
        for name in report["hosts"]
    }
    for row in report["networks"]:
        assert set(row["hosts"]) == {name for name, entry in engines.items() if row["name"] in entry}
        for name, its in row["hosts"].items():
            raw = engines[name][row["name"]]
            local_endpoints = [key for key in raw["Containers"] if not key.startswith("ep-")]
            assert (its["id"], its["endpoints"]) == (raw["Id"], len(local_endpoints))
            assert (row["driver"], row["scope"]) == (raw["Driver"], raw["Scope"])
            assert its["subnets"] == [config["Subnet"] for config in raw["IPAM"]["Config"]]
    flags = {row["name"]: row["flags"] for row in report["networks"]}
    assert flags == {name: ["internal"] if name == "shop" else [] for name in engines["host1"]}

    table = [line.split("  ") for line in shop.fab("networks").ok().out.splitlines()]
    cells = {row[0]: [cell.strip() for cell in row if cell] for row in table}
    subnet = engines["host1"]["shop"]["IPAM"]["Config"][0]["Subnet"]
    vni = shop.vni()
    assert f"network overweave  overlay, global, 10.211.0.0/16, VNI {vni}\n" in tree
    assert cells["overweave"] == (
        ["overweave", "overlay", "global", "10.211.0.0/16", str(vni), "-", "1 on host1, 0 on host[2-3]"]
    )
    assert cells["shop"] == ["shop", "bridge", "local", subnet, "-", "internal", "1 on host1"]

    host1 = report["trees"][0]
    networks = {network["name"]: network for network in host1["networks"]}
    sandboxes = {sandbox["key"]: sandbox for sandbox in host1["sandboxes"]}
    overlay = shop.do("host1", list_overlay_namespaces(read_network_id("overweave"))).split()[-1]
    assert overlay.endswith(f"/{networks['overweave']['namespace'].rpartition('/')[2]}")
    nsenter_options = {
        "overweave": f"--net={overlay}",
        "shop": "-t 1 -n",
    }
    for name, network in (("web", "overweave"), ("db", "shop")):
        (its,) = (e for e in networks[network]["endpoints"] if e["name"] == name)
        inside, port = its["interface"], its["port"]
        pid = shop.do("host1", f"docker inspect -f '{{{{.State.Pid}}}}' {name}").strip()
        assert sandboxes[its["sandbox"]]["members"][0] == {"name": name, "pid": int(pid), "joined": False}
        assert sandboxes[its["sandbox"]]["name_servers"] == ["127.0.0.11"]
        link = shop.do("host1", f"nsenter -t {pid} -n ip -o address show {inside['name']}")
        assert (its["address"] in link, inside["addresses"]) == (True, [its["address"]])
        ends = shop.do("host1", f"nsenter -t {pid} -n ip -o link show {inside['name']}")
        ends += shop.do("host1", f"nsenter {nsenter_options[network]} ip -o link show {port['name']}")
        assert f"{inside['index']}: {inside['name']}@if{port['index']}: " in ends
        assert f"{port['index']}: {port['name']}@if{inside['index']}: " in ends
        assert f" master {port['master']} " in ends
        assert (
            f"veth pair {inside['name']}@if{port['index']} <-> {port['name']}@if{inside['index']} in" in tree
        )
    (vxlan,) = networks["overweave"]["vxlans"]
    assert (vxlan["vni"], vxlan["port"], set(vxlan["peers"])) == (vni, 4789, {f"{NET}.12", f"{NET}.13"})
    assert f"to {NET}.12  (host2)  1 MAC" in tree
    assert re.search(
        r"sandbox \w+  web \(pid \d+\)  DNS 127\.0\.0\.11\n.*── shared by sidecar \(pid \d+\)\n", tree
    )
    assert re.search(r"sandbox default  the network of the host itself  bare \(pid \d+\), consul \(pid", tree)
    assert "── stopped rests  on it again when started\n" in tree
    assert len([e for e in networks["docker_gwbridge"]["endpoints"] if e["holder"] == "web"]) == 1

    # The last one plugged in, db's, since the loop ends with it.
    shop.do("host1", f"ip link set {port['name']} nomaster")
    ran = shop.fab("networks", "-H", "host1", "--network", "shop", "--tree").ok()
    seen = f"BROKEN: {port['name']}, the other end of eth0 of db, is in no bridge, not in {port['master']}\n"
    assert seen in ran.out
    assert ran.out.endswith(
        "\n1 thing is not as it should be: `overweave doctor -H host1 --network shop` looks for the cause\n"
    )
    unknown_network = shop.fab("networks", "--network", "shops")
    assert (unknown_network.status, unknown_network.said) == (
        2,
        "overweave: there is no network 'shops'\n  -> did you mean shop?",
    )
