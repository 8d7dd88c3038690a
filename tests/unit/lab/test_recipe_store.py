"""Which store a lab's inventory names."""

from __future__ import annotations

import pytest

from overweave.lab.recipe import choose_store_kind


@pytest.mark.parametrize(
    ("engines", "kind"),
    [
        (["20.10-consul"], "consul"),
        (["20.10-etcd"], "etcd"),
        (["20.10-consul", "20.10-etcd"], "etcd"),
        (["20.10-consul", "20.10-etcd", "26"], "consul"),
        (["26"], "consul"),
    ],
)
def test_lab_picks_cluster_store_supported_by_all_its_docker_versions_or_else_consul(engines, kind):
    assert choose_store_kind(engines) == kind
