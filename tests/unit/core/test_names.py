"""Names of containers, made from any names of hosts and networks."""

from __future__ import annotations

import re
import unicodedata

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from overweave.core.names import make_container_name, make_valid_name

DOCKER_NAME_PATTERN = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")
LONG_HOST_PREFIX = "production-docker-worker-node-eu-central-1a-"
NAMES = (
    st.text(min_size=1, max_size=300)
    | st.from_regex(r"[a-zA-Z0-9._-]{1,80}", fullmatch=True)
    | st.integers(0, 99_999).map(lambda number: f"{LONG_HOST_PREFIX}{number:08}")
    | st.ip_addresses().map(str)
)


def fits_dns_limits(name):
    return len(name) <= 253 and all(0 < len(label) <= 63 for label in name.split("."))


@given(st.sampled_from(["overweave-anchor-overweave", "overweave-probe-1a2b3c4d", "x" * 80]), NAMES)
@example("overweave-anchor-overweave", "büro1")
@example("overweave-anchor-overweave", "-")
@example("overweave-anchor-overweave", "web1.")
@example("overweave-anchor-overweave", "web1\n")
def test_container_name_is_always_valid_for_docker_and_dns(prefix, host):
    name = make_container_name(prefix, host)
    assert DOCKER_NAME_PATTERN.fullmatch(name)
    assert fits_dns_limits(name)
    assert name == make_valid_name(name) == make_container_name(prefix, host), (
        "it would change with each deployment"
    )
    assert name.startswith(prefix[:16]), "containers are known by the beginning of their names"


@given(NAMES, NAMES)
@example("büro1", "b-ro1")
@example("büro1", "buro1")
@example("東京1", "大阪1")
@example(f"{LONG_HOST_PREFIX}00000001", f"{LONG_HOST_PREFIX}00000002")
def test_distinct_hosts_get_distinct_container_names(one, other):
    # A host with an address as its name is the same host if it is written with hyphens.
    same = {unicodedata.normalize("NFC", name.replace(":", "-")) for name in (one, other)}
    assert len({make_container_name("overweave-anchor-overweave", name) for name in (one, other)}) == len(
        same
    )


@given(st.from_regex(r"[a-zA-Z0-9][a-zA-Z0-9_-]{0,35}(\.[a-zA-Z0-9_-]{1,63}){0,2}", fullmatch=True))
@example("web1.production.eu-central-1.compute.internal")
def test_valid_host_name_is_kept_verbatim_in_container_name(host):
    """The containers of running fleets must keep their names."""
    assert make_container_name("overweave-anchor-overweave", host) == f"overweave-anchor-overweave-{host}"


@pytest.mark.parametrize(
    ("host", "name"),
    [
        ("fd00::1", "overweave-anchor-overweave-fd00--1"),
        ("büro1", "overweave-anchor-overweave-buro1-"),
        ("bu\u0308ro1", "overweave-anchor-overweave-buro1-"),
        ("東京1", "overweave-anchor-overweave-1-"),
        (f"{LONG_HOST_PREFIX}00000001", "overweave-anchor-overweave-eu-central-1a-00000001-"),
    ],
)
def test_sanitized_container_name_keeps_recognizable_host_part(host, name):
    assert make_container_name("overweave-anchor-overweave", host).startswith(name)


def test_hashed_container_names_are_stable_across_versions():
    """A different name would replace the anchors of running fleets."""
    assert make_container_name("overweave-anchor-overweave", "büro1") == (
        "overweave-anchor-overweave-buro1-c5b2ec1a0b64"
    )
    assert make_container_name("overweave-anchor-overweave", f"{LONG_HOST_PREFIX}00000001") == (
        "overweave-anchor-overweave-eu-central-1a-00000001-02797d570919"
    )
