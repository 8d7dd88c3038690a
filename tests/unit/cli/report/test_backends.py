"""Tests of the report on which backends each host supports, as terminal text and as JSON."""

from __future__ import annotations

import io

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.choice import assess_backend_support
from overweave.cli.report import data, text
from overweave.cli.report.terminal import SafeConsole

NEW_ENGINE = {"version": "26.1.5+dfsg1"}
DEBIAN_12 = {"version": "20.10.24+dfsg1", "speaks_consul": False}
OLD_ENGINE = {"version": "1.12.6"}


def compute_backend_support(*changes):
    """Return the backend support of a fleet that has one host for each dict of ``changes``."""
    site = Site(inventory_of(len(changes)))
    for box, overrides in zip(site.boxes.values(), changes, strict=True):
        for key, value in overrides.items():
            assert hasattr(box, key)
            setattr(box, key, value)
    return assess_backend_support(site.fleet, site.facts().hosts)


def render_backends(result, width=100):
    file = io.StringIO()
    SafeConsole(file=file, width=width).print(text.render_backends(result))
    return "".join(f"{line.rstrip()}\n" for line in file.getvalue().splitlines())


def test_table_shows_yes_for_every_supported_backend():
    assert render_backends(compute_backend_support({}, {})) == (
        "host   engine         consul  etcd  swarm  routed  uses\n"
        "host1  20.10.5+dfsg1  yes     yes   yes    yes     -\n"
        "host2  20.10.5+dfsg1  yes     yes   yes    yes     -\n"
        "auto: consul, for all engines have a cluster store\n"
    )


def test_table_shows_reason_for_unsupported_backend():
    live = {"live_restore": True}
    assert render_backends(
        compute_backend_support(live, {"member": {"state": "active", "node": "n"}}), 120
    ) == (
        "host   engine         consul  etcd  swarm                               routed  uses\n"
        "host1  20.10.5+dfsg1  yes     yes   no: live-restore, which forbids it  yes     -\n"
        "host2  20.10.5+dfsg1  yes     yes   yes                                 yes     swarm\n"
        "auto: swarm, for host2 is in a swarm already\n"
    )


def test_table_fits_80_columns_without_truncation():
    lines = render_backends(compute_backend_support(DEBIAN_12, {"installed": False}), 80)
    assert "…" not in lines
    assert (lines.count("dockerd"), lines.count("Consul")) == (4, 2)
    assert max(map(len, lines.splitlines())) <= 80


def test_table_says_when_no_backend_fits_all_engines():
    assert (
        render_backends(compute_backend_support(NEW_ENGINE, OLD_ENGINE), 160).splitlines()[-1]
        == "auto: consul, for no backend fits all engines"
    )


def test_escape_characters_in_engine_version_are_removed():
    seen = render_backends(
        compute_backend_support({"version": "26.\x1b[2J" + "1" * 200, "live_restore": True}), 300
    )
    assert "\x1b" not in seen
    assert "26. [2J" in seen


def test_json_lists_unsupported_backends_with_reasons_per_host():
    result = data.backends_to_json(compute_backend_support(NEW_ENGINE, OLD_ENGINE))
    assert result == {
        "version": 1,
        "kind": "backends",
        "fits": False,
        "hosts": [
            {
                "host": "host1",
                "engine": "26.1.5+dfsg1",
                "cannot": dict.fromkeys(("consul", "etcd"), "Docker 26.1.5+dfsg1, without a cluster store"),
                "uses": "",
                "advisories": [],
            },
            {
                "host": "host2",
                "engine": "1.12.6",
                "cannot": {
                    "swarm": "Docker 1.12.6, without attachable networks",
                    "routed": "Docker 1.12.6, before 20.10",
                },
                "uses": "",
                "advisories": [],
            },
        ],
        "chosen": "consul",
        "why": "no backend fits all engines",
    }


@pytest.mark.parametrize(
    ("changes", "fits", "chosen"),
    [
        (({}, {}), True, "consul"),
        ((NEW_ENGINE, {}), True, "swarm"),
        ((DEBIAN_12, {"live_restore": True}), True, "routed"),
        (({"version": "29.0.1"}, {"version": "29.0.1", "firewall": "nftables"}), True, "routed"),
        ((NEW_ENGINE, OLD_ENGINE), False, "consul"),
        (({"installed": False}, {}), False, "consul"),
    ],
)
def test_json_says_whether_chosen_backend_fits_all_hosts(changes, fits, chosen):
    result = data.backends_to_json(compute_backend_support(*changes))
    assert (result["fits"], result["chosen"]) == (fits, chosen)
