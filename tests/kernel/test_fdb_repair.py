"""The repair of an overlay's FDB and neighbour entries."""

import pytest
from tests.kernel.spaces import ONE, THREE, TWO, create_bridged_namespaces, run_checked

from overweave.remote.facts.net.overlay_namespaces import FIND_OVERLAYS_SCRIPT
from overweave.remote.steps.forwarding import REPAIR_FDB_SCRIPT

pytestmark = pytest.mark.kernel

ADDRESS = "10.211.0.7"
RIGHT, WRONG, UNRELATED = (f"02:42:00:00:00:0{n}" for n in (1, 2, 3))


def test_repair_removes_wrong_mac_from_the_arp_caches_of_containers(tmp_path):
    with create_bridged_namespaces() as spaces:
        overlay, misled, on_other_network = spaces[ONE], spaces[TWO], spaces[THREE]
        overlay.do("sh", "-c", "ip link add vxlan0 up type vxlan id 7 dstport 4789")
        overlay.do("sh", "-c", f"ip neigh add {ADDRESS} lladdr {WRONG} dev vxlan0")
        for space, mac in ((misled, WRONG), (on_other_network, UNRELATED)):
            space.do("sh", "-c", f"ip neigh add {ADDRESS} lladdr {mac} dev eth0 nud reachable")
        # Those of `ip netns` don't count under their own paths.
        for name in spaces:
            (tmp_path / name).symlink_to(f"/run/netns/{name}")
        (tmp_path / "mounts").write_text("".join(f"1 1 0:4 net:[{n}] {tmp_path / n}\n" for n in spaces))
        script = f"OVERWEAVE_MOUNTS={tmp_path}/mounts\n{FIND_OVERLAYS_SCRIPT}{REPAIR_FDB_SCRIPT}"

        entry = f"write\n{ADDRESS}\n{RIGHT}\n{misled.address}\n"
        run_checked("sh", "-c", script, "sh", tmp_path / ONE, "vxlan0", text=entry)

        assert RIGHT in overlay.do("ip", "neigh")
        assert WRONG not in misled.do("ip", "neigh")
        assert UNRELATED in on_other_network.do("ip", "neigh")
