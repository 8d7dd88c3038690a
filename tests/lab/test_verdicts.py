"""Reports, plans and exit codes stay accurate through an outage and a change of managers."""

from __future__ import annotations

import pytest
from tests.lab import swarms

pytestmark = [pytest.mark.lab, pytest.mark.long]


def test_reports_and_exit_codes_reflect_outage_and_manager_removal(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=4) as bed:
        wanted = bed.wanted() | {"networks": {"shop": {"driver": "overlay"}}}
        bed.write(bed.inventory.name, wanted)
        metrics = tmp_path / "proof.prom"
        bed.deploy("--prometheus", str(metrics)).ok()
        assert 'overweave_proof_green{network="overweave"} 1\n' in metrics.read_text()
        assert bed.fab("status").ok().out.endswith("\nhealthy: nothing is down on 4 hosts\n")

        bed.do("host4", "systemctl stop docker.socket docker.service")
        assert bed.fab("validate-overlay", "--prometheus", str(metrics)).status == 4
        assert 'overweave_proof_green{network="overweave"} 0\n' in metrics.read_text()
        assert "the engine is down on host4" in metrics.read_text()
        status = bed.fab("status")
        assert (status.status, "\nNOT healthy: host4: the engine is down." in status.out) == (1, True)
        assert bed.fab("repair", "--dry-run").status == 1
        bed.do("host4", "systemctl start docker")
        bed.prove("12 of 12 directed pairs green")

        others = {name: host for name, host in wanted["hosts"].items() if name != "host1"}
        rest = bed.write("rest.yml", wanted | {"hosts": others})
        for task in ("status", "doctor"):
            output = " ".join(bed.fab(task, inventory=rest).out.split())
            assert f"host1 ({swarms.LAN}.11, manager) is in the swarm and not in the inventory" in output

        removed = bed.fab("remove-host", "host1", "--yes").ok()
        assert "make host4 a manager" in removed.out
        assert "has work on the other hosts" not in removed.err
        assert len(bed.do("host2", "docker node ls -qf role=manager").split()) == 3
        assert bed.do("host1", "ls /var/lib/overweave 2> /dev/null || :") == ""

        bed.fab("apply-networks", "--yes", inventory=rest).ok()
        plan = bed.fab("destroy-overlay", "--dry-run", inventory=rest).ok().out
        assert "remove network shop\n      because it was made for the inventory" in plan
        assert "stay in the swarm" not in plan
