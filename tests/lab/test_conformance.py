"""What every backend has to do, on real hosts: each folder of backends/, and `minimal_backend`."""

from __future__ import annotations

from functools import partial

import pytest
from tests.lab import drill
from tests.lab.bed import CHECKOUT, GREEN, NOTHING_TO_DO, OVERWEAVE, SLOT, bed_of, differences, fresh
from tests.lab.marks import CURRENT, long

from overweave.core import registry
from overweave.core.model import AUTO, ETCD

pytestmark = pytest.mark.lab
OLD_ENGINES = {"consul": "20.10-consul", "etcd": "20.10-etcd"}
TWO, OF_TWO = ("-H", "host1,host2"), "2 of 2 directed pairs green"
FLUSH = """\
! systemctl stop overweave-routed 2> /dev/null || exec ip route flush proto 87
for ns in /var/run/docker/netns/1-*; do
  nsenter --net=$ns bridge fdb show | awk '/ dst / { print $1, $3 }' |
    while read -r mac device; do nsenter --net=$ns bridge fdb delete $mac dev $device self; done
done
"""


def install_minimal(folder):
    """Returns the environment in which a package with the minimal backend is installed."""
    package = folder / "site/minimal-1.dist-info"
    package.mkdir(parents=True)
    (package / "METADATA").write_text("Name: minimal\nVersion: 1\n")
    (package / "entry_points.txt").write_text(
        "[overweave.backends]\nminimal = tests.lab.minimal_backend:BACKEND\n"
    )
    return {"PYTHONPATH": f"{package.parent}:{CHECKOUT}"}


@pytest.mark.parametrize(
    "backend", [*sorted(registry.built_in().keys() - {AUTO, ETCD}), "minimal", *long(ETCD)]
)
def test_the_life_of_an_overlay(backend, tmp_path):
    lab = fresh(f"c{SLOT}", hosts=3, subnet=f"10.94.{SLOT}.0/24", engines=[OLD_ENGINES.get(backend, CURRENT)])
    with bed_of(lab, tmp_path) as bed:
        if backend == "minimal":
            # The preloaded `fab` has its import path already.
            bed.fab = partial(bed.fab, program=OVERWEAVE, environment=install_minimal(tmp_path))
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend})
        bed.make_clean()
        assert OF_TWO in bed.deploy(*TWO).ok().out
        assert bed.deploy(*TWO).out == NOTHING_TO_DO

        assert GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        assert OF_TWO in bed.fab("remove-host", "host3", "--yes").ok().out
        assert differences({"host3": bed.pristine["host3"]}, {"host3": bed.state()["host3"]}) == []
        assert GREEN in bed.fab("add-host", "host3", "--yes").ok().out

        bed.fab("status").ok()
        bed.fab("doctor").ok()
        bed.do("host2", FLUSH)
        assert bed.fab("doctor").status == 1
        bed.fab("repair", "--yes").ok()
        bed.prove(GREEN)

        drill.off([bed.lab.host("host3")])
        assert OF_TWO in bed.fab("remove-host", "host3", "--dead", "--yes").ok().out

        bed.fab("destroy-overlay", "--yes", *TWO).ok()
        left = "docker ps -aq; docker network ls -q -f type=custom; find /etc /var/lib -name '*overweave*'"
        assert [bed.do(name, left) for name in ("host1", "host2")] == ["", ""]
