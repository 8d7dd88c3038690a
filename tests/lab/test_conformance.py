"""What every backend has to do, on real hosts. A new one gets a line in `ENGINES`."""

from __future__ import annotations

import pytest
from tests.lab import drill
from tests.lab.bed import GREEN, NOTHING_TO_DO, SLOT, bed_of, differences, fresh

from overweave.core import registry
from overweave.core.model import AUTO

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1200)]
ENGINES = {"swarm": "28", "consul": "20.10-consul", "etcd": "20.10-etcd"}
TWO, OF_TWO = ("-H", "host1,host2"), "2 of 2 directed pairs green"
FLUSH = """\
for ns in /var/run/docker/netns/1-*; do
  nsenter --net=$ns bridge fdb show | awk '/ dst / { print $1, $3 }' |
    while read -r mac device; do nsenter --net=$ns bridge fdb delete $mac dev $device self; done
done
"""


@pytest.mark.parametrize("backend", sorted(registry.built_in().keys() - {AUTO}))
def test_the_life_of_an_overlay(backend, tmp_path):
    lab = fresh(f"c{SLOT}", hosts=3, subnet=f"10.94.{SLOT}.0/24", engines=[ENGINES[backend]])
    with bed_of(lab, tmp_path) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend})
        bed.make_clean()
        assert OF_TWO in bed.deploy(*TWO).ok().out
        assert bed.deploy(*TWO).out == NOTHING_TO_DO

        assert GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        assert OF_TWO in bed.fab("remove-host", "host3", "--yes").ok().out
        assert differences({"host3": bed.pristine["host3"]}, {"host3": bed.state()["host3"]}) == []
        assert GREEN in bed.fab("add-host", "host3", "--yes").ok().out

        bed.do("host2", FLUSH)
        assert bed.fab("doctor").status == 1
        bed.fab("repair", "--yes").ok()
        bed.prove(GREEN)

        drill.off([bed.lab.host("host3")])
        assert OF_TWO in bed.fab("remove-host", "host3", "--dead", "--yes").ok().out

        bed.fab("destroy-overlay", "--yes", *TWO).ok()
        left = "docker ps -aq; docker network ls -q -f type=custom; find /etc /var/lib -name '*overweave*'"
        assert [bed.do(name, left) for name in ("host1", "host2")] == ["", ""]
