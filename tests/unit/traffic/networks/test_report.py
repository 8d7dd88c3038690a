"""The text and JSON reports of `overweave networks`."""

from __future__ import annotations

import copy
import io
import json
import os
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from jsonschema import Draft202012Validator
from tests.unit.cli.report.test_data import REFERENCE, forbid_unknown_keys
from tests.unit.traffic.networks.engine_answers import (
    CAPTURED,
    build_fleet_overview,
    gather_captured_networks,
    make_endpoint,
    make_host_networks,
    make_network,
    replace_links,
)
from tests.unit.traffic.networks.test_facts import anything

from overweave.cli.report.networks import networks_data, networks_text
from overweave.cli.report.networks.networks_text import format_endpoint_counts
from overweave.cli.report.terminal import SafeConsole
from overweave.remote.facts.docker.networks import HostNetworks

GOLDEN = Path(__file__).parent / "golden"
SCHEMA = json.loads((REFERENCE / "networks.schema.json").read_text())
VALIDATOR = Draft202012Validator(forbid_unknown_keys(SCHEMA))
OVERLAY = "1-9df9a7e162"


def render_networks_report(result, *, tree=False, width=10_000, encoding="utf-8"):
    """Return the text report. The default width stands for a pipe, where lines are not wrapped."""
    file = io.TextIOWrapper(io.BytesIO(), encoding=encoding)
    SafeConsole(file=file, width=width).print(networks_text.render_networks(result, tree=tree))
    file.flush()
    output = file.buffer.getvalue().decode(encoding)
    return "".join(f"{line.rstrip()}\n" for line in output.splitlines())


def make_broken_overview():
    """Return an overview in which host1 has a cut veth pair and host2 a stopped engine."""

    def cut(link):
        return None if link.name == "veth1" else link

    stopped = HostNetworks("host2", None, None, problems=("its engine does not run",))
    return build_fleet_overview(replace_links(gather_captured_networks(), OVERLAY, cut), stopped)


@pytest.mark.parametrize(
    ("name", "result", "how"),
    [
        ("table", build_fleet_overview(gather_captured_networks(), gather_captured_networks("host2")), {}),
        (
            "table-80",
            build_fleet_overview(gather_captured_networks(), gather_captured_networks("host2")),
            {"width": 80},
        ),
        (
            "tree",
            build_fleet_overview(gather_captured_networks(), gather_captured_networks("host2")),
            {"tree": True},
        ),
        (
            "tree-80",
            build_fleet_overview(gather_captured_networks(), gather_captured_networks("host2")),
            {"tree": True, "width": 80},
        ),
        (
            "tree-ascii",
            build_fleet_overview(gather_captured_networks(), network="overweave"),
            {"tree": True, "encoding": "ascii"},
        ),
        ("swarm-table", build_fleet_overview(gather_captured_networks("swarm1")), {}),
        ("swarm-tree", build_fleet_overview(gather_captured_networks("swarm1")), {"tree": True}),
        ("broken", make_broken_overview(), {"tree": True}),
        ("broken-table", make_broken_overview(), {}),
    ],
)
def test_networks_report_matches_golden_file(name, result, how):
    file = GOLDEN / f"{name}.txt"
    told = render_networks_report(result, **how)
    if os.environ.get("OVERWEAVE_GOLDEN") == "write":
        file.parent.mkdir(exist_ok=True)
        file.write_text(told)
    assert told == file.read_text()
    assert max(map(len, told.splitlines())) <= how.get("width", 10_000)


def test_table_collapses_25_hosts_into_ranges():
    hosts = [
        make_host_networks(
            f"host{n}",
            make_network(
                "blue",
                "a" * 64,
                driver="overlay",
                scope="swarm",
                plugs=[make_endpoint(n * 10 + k) for k in range(2 if n in (3, 9) else 1)],
            ),
            make_network("bridge", f"{n:064x}", subnets=("10.1.0.0/24" if n == 7 else "172.17.0.0/16",)),
        )
        for n in range(1, 26)
    ]
    assert render_networks_report(build_fleet_overview(*hosts, devices=False), width=80).splitlines() == [
        "network  driver   scope  subnets               VNI  flags  endpoints",
        "blue     overlay  swarm  172.17.0.0/16         -    -      2 on host[3,9],",
        "                                                           1 on",
        "                                                           host[1-2,4-8,10-25]",
        "bridge   bridge   local  172.17.0.0/16         -    -      0 on host[1-25]",
        "                         host[1-6,8-25]",
        "                         10.1.0.0/24 host7",
    ]


@pytest.mark.parametrize(
    "name", ["shop_default", "shop-staging_backend", "a-rather-long-project_backend_default"]
)
@pytest.mark.parametrize(
    "subnets", [("192.168.100.128/25",), ("192.168.100.128/25", "fd00:1234:5678:9abc::/64")]
)
def test_names_and_subnets_are_not_split_at_80_columns(name, subnets):
    hosts = (
        make_host_networks(
            f"host{n}", make_network(name, "a" * 64, subnets=subnets, plugs=[make_endpoint(n)])
        )
        for n in (1, 2)
    )
    shown = render_networks_report(build_fleet_overview(*hosts, devices=False), width=80)
    assert {name, *subnets, "host[1-2]"} <= {word.strip(",;") for word in shown.split()}
    assert max(map(len, shown.splitlines())) <= 80


def test_hosts_are_listed_by_descending_endpoint_count_followed_by_unknown_counts():
    (row,) = build_fleet_overview(
        make_host_networks("host1", make_network("n", "a" * 64, plugs=[make_endpoint(1)])),
        make_host_networks("host2", make_network("n", "b" * 64, plugs=[make_endpoint(2), make_endpoint(3)])),
        devices=False,
    ).rows
    unknown = replace(row.hosts["host1"], endpoints=None)
    more = replace(row, hosts=row.hosts | {"host3": unknown}, elsewhere=("x",))
    assert format_endpoint_counts(more) == ["2 on host2", "1 on host1", "? on host3", "1 elsewhere"]


def test_report_lists_at_most_ten_problems_and_gives_total_count():
    ghosts = [make_endpoint(n << 240, "", f"g{n}") for n in range(1, 14)]
    lines = render_networks_report(
        build_fleet_overview(
            make_host_networks("h1", make_network("shop", "a" * 64, plugs=ghosts)), devices=False
        )
    ).splitlines()
    assert sum(line.startswith("BROKEN: h1: endpoint ") for line in lines) == 10
    assert lines[-1] == "13 things are not as they should be: `overweave doctor` looks for the cause"


def test_report_shows_reason_when_no_host_reported_networks():
    silent = HostNetworks("h1", None, None, problems=("its engine does not run",))
    assert (
        render_networks_report(build_fleet_overview(silent))
        == "no host reported a network\nh1: its engine does not run\n"
    )
    assert render_networks_report(build_fleet_overview(silent), tree=True) == "h1: its engine does not run\n"


def test_report_contains_no_escape_or_bidi_characters():
    odd = make_network("n\u00e9", "a" * 64, plugs=[make_endpoint(1, "ingress-sbox", "\u202e\u4e2d")])
    for encoding in ("ascii", "utf-8"):
        for tree in (False, True):
            told = render_networks_report(
                build_fleet_overview(make_host_networks("h\u00e9", odd)), tree=tree, encoding=encoding
            )
            assert "\x1b" not in told
            assert "\u202e" not in told


def walk_json_paths(value, prefix=()):
    """Yield the key path of every nested value."""
    inner = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, child in inner:
        yield (*prefix, key)
        yield from walk_json_paths(child, (*prefix, key))


CAPTURED_JSON = {
    "networks": [json.loads(line) for line in CAPTURED["host1"]["networks"].splitlines()],
    "containers": [json.loads(li) for li in CAPTURED["host1"]["containers"].split("MARK")[0].splitlines()],
    "links": json.loads(CAPTURED["host1"]["links"].split("MARK\n")[1]),
}
JSON_LOCATIONS = [(what, way) for what, its in CAPTURED_JSON.items() for way in walk_json_paths(its)]


@settings(max_examples=20)
@given(st.sampled_from(JSON_LOCATIONS), anything)
def test_reports_render_with_any_field_of_host_answer_corrupted(place, lie):
    topic, key_path = place
    corrupted = copy.deepcopy(CAPTURED_JSON[topic])
    parent = corrupted
    for key in key_path[:-1]:
        parent = parent[key]
    parent[key_path[-1]] = lie
    if topic == "links":
        parts = CAPTURED["host1"]["links"].split("MARK\n")
        answer = "MARK\n".join([parts[0], json.dumps(corrupted), *parts[2:]])
    else:
        rest = "MARK" + CAPTURED["host1"][topic].partition("MARK")[2] if topic == "containers" else ""
        answer = "\n".join(map(json.dumps, corrupted)) + f"\n{rest}"
    found = build_fleet_overview(gather_captured_networks(**{topic: answer}))
    for tree in (False, True):
        assert render_networks_report(found, tree=tree, width=80)
    VALIDATOR.validate(to_json_report(found))


def to_json_report(result):
    return json.loads(json.dumps(networks_data.networks_to_json(result)))


def test_networks_schema_is_valid_json_schema():
    Draft202012Validator.check_schema(SCHEMA)


@pytest.mark.parametrize(
    "result",
    [
        build_fleet_overview(gather_captured_networks(), gather_captured_networks("host2")),
        build_fleet_overview(gather_captured_networks(), devices=False),
        build_fleet_overview(gather_captured_networks(networks=(124, "", ""))),
        build_fleet_overview(gather_captured_networks("swarm1")),
        make_broken_overview(),
        build_fleet_overview(HostNetworks("h1", None, None, problems=("x",))),
    ],
)
def test_networks_json_conforms_to_schema(result):
    VALIDATOR.validate(to_json_report(result))


def test_strict_schema_rejects_missing_and_extra_keys():
    good = to_json_report(make_broken_overview())
    web = good["trees"][0]["networks"][0]
    places = [good, good["networks"][0], good["networks"][0]["hosts"]["host1"], good["trees"][0], web]
    places += [good["wrong"][0], web["endpoints"][0], web["vxlans"][0], web["bridges"][0]]
    places += [s for s in good["trees"][0]["sandboxes"] if s["members"]][:1]
    for place in places:
        for key in list(place):
            kept = place.pop(key)
            assert not VALIDATOR.is_valid(good), key
            place[key] = kept
        place["new"] = 1
        assert not VALIDATOR.is_valid(good)
        del place["new"]
    VALIDATOR.validate(good)
    assert Draft202012Validator(SCHEMA).is_valid(copy.deepcopy(good) | {"new": 1})


def test_networks_json_reports_faults_and_null_for_unknown_values():
    found = to_json_report(make_broken_overview())
    assert (found["version"], found["kind"], found["complete"]) == (1, "networks", False)
    assert found["problems"] == {"host2": ["its engine does not run"]}
    assert found["wrong"] == [
        {"host": "host1", "what": "eth0 of web: its other end is not where br0 is"},
    ]
    overweave = found["networks"][0]
    assert (overweave["name"], overweave["driver"], overweave["scope"]) == ("overweave", "overlay", "global")
    assert overweave["hosts"]["host1"]["vnis"] == [256]
    (tree,) = found["trees"]
    (web,) = (e for e in tree["networks"][0]["endpoints"] if e["name"] == "web")
    assert (web["port"], web["interface"]["name"], web["wrong"]) == (
        None,
        "eth0",
        ["eth0 of web: its other end is not where br0 is"],
    )
    away = to_json_report(build_fleet_overview(gather_captured_networks(networks=(124, "", ""))))
    (shop,) = (row for row in away["networks"] if row["name"] == "shop")
    assert (shop["driver"], shop["scope"]) == (None, None)
    assert to_json_report(build_fleet_overview(gather_captured_networks(), devices=False))["trees"] is None


def test_manual_lists_keys_of_networks_json_report():
    row = next(
        line
        for line in (REFERENCE / "reports.md").read_text().splitlines()
        if line.startswith("| `networks` ")
    )
    found = to_json_report(make_broken_overview())
    keys = {*found, *found["networks"][0], *found["trees"][0]} - {"version", "kind"}
    assert {key for key in keys if f"`{key}`" not in row} == set()
