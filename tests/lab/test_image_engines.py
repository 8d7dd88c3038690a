"""An image is the same on old and new engines."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from tests.lab.bed import open_bed
from tests.lab.marks import CURRENT
from tests.lab.private_registry import Registry
from tests.lab.projects import use_containerd_store
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.swarms import LAN

pytestmark = pytest.mark.lab

LABELS = " ".join(
    f"-l com.docker.compose.{label}" for label in ("project=shop", "service=api", "oneoff=False")
)


def test_image_has_one_content_also_where_the_engine_drops_a_setting(tmp_path):
    """Like Docker 24, the first host's engine knows no start interval."""
    lab = create_fresh_lab(f"s{SLOT}", 3, f"{LAN}.0/24", engines=["20.10-etcd", "26", CURRENT])
    with open_bed(lab, tmp_path) as bed:
        archive = Path(bed.wanted()["images"]["archives"][bed.image]).read_bytes()
        for host in bed.hosts:
            assert host.run(("docker", "load"), stdin=archive).ok
        use_containerd_store(bed, "host2")
        registry = Registry(bed).start()
        check = {"Test": ["CMD", "true"], "StartInterval": 10**9, "Retries": 0}
        registry.publish_platforms(1, "api", Healthcheck=check, ExposedPorts={"80/tcp": {}}, Env=["A=1"])
        for host in bed.hosts:
            bed.do(host.name, f"{registry.login}; docker run -d {LABELS} {registry.name}/api sleep 1d")
        assert "StartInterval" not in bed.do("host1", f"docker inspect {registry.name}/api")
        rows = json.loads(bed.fab("ps", "--json", "--project=shop").ok().out)["containers"]
        assert [row["image_content"] for row in rows] == [rows[0]["image_content"]] * 3
        assert rows[0]["image_content"].startswith("amd64:")
