"""Whichever hosts are dead, `destroy-overlay` names the one command that ends the overlay on the others."""

from __future__ import annotations

import shlex

import pytest
from tests.lab import drill, swarms
from tests.lab.bed import SLOT, bed_of, fresh
from tests.lab.marks import long

pytestmark = pytest.mark.lab
LEFT = """
docker info -f {{.Swarm.LocalNodeState}}; docker ps -aq; docker images -q; docker volume ls -q
docker network ls -q -f type=custom; find /etc /var/lib -maxdepth 4 -name '*overweave*'
pgrep -af 'dockerd.*[-]-cluster' || :
"""


@pytest.mark.parametrize(
    ("engine", "carriers", "dead"),
    [
        ("28", 3, "host1"),
        ("20.10-consul", 3, "host1"),
        *long(
            ("28", 1, "host2"),
            ("28", 1, "host1"),
            ("28", 3, "host1,host2"),
            ("20.10-consul", 1, "host1"),
            ("20.10-consul", 3, "host1,host2"),
            ("20.10-etcd", 3, "host1"),
            ("20.10-etcd", 3, "host1,host2"),
        ),
    ],
)
def test_the_command_that_is_named_leaves_nothing(engine, carriers, dead, tmp_path):
    with bed_of(fresh(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", [engine]), tmp_path) as bed:
        if engine == "28":
            bed.write(bed.inventory.name, bed.wanted() | {"swarm": {"managers": carriers}})
        else:
            bed.write_inventory(servers=carriers)
        bed.deploy().ok()
        assert "is not dead" in bed.fab("destroy-overlay", "--yes", "--dead", dead).said
        for name in dead.split(","):
            swarms.run(bed, name, f"app-{name}")
        drill.off([bed.lab.host(name) for name in dead.split(",")])

        refused = bed.run("destroy-overlay", "--yes", "--inventory", str(bed.inventory))
        (command,) = (one for one in swarms.commands(refused) if one.startswith("fab "))
        words = (*shlex.split(command)[1:], "--yes")
        bed.run(*words).ok()
        assert {bed.do(host.name, LEFT) for host in bed.hosts if host.running} == {"inactive\n"}
        assert bed.run(*words).ok().out.startswith("nothing to do")
