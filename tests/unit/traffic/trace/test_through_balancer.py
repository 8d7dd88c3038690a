"""The balancer's table is compared with the tasks that run."""

from __future__ import annotations

import pytest

from overweave.remote.facts.docker.containers import ContainerEndpoint
from overweave.remote.facts.swarm.balancer import parse_balancer
from overweave.remote.facts.swarm.services import ServiceTask, SwarmService
from overweave.traffic.trace.ends import PathEnd
from overweave.traffic.trace.facts import PathHost
from overweave.traffic.trace.through_balancer import (
    BALANCER_NAME,
    BalancerSandbox,
    build_unread_balancer_hop,
    build_virtual_address_hop,
)

# Of Docker 26.1.5 on Debian 13.
IPVS_TABLE = """\
IP Virtual Server version 1.2.1 (size=4096)
Prot LocalAddress:Port Scheduler Flags
  -> RemoteAddress:Port Forward Weight ActiveConn InActConn
FWM  00000102 rr
  -> 0AF00108:0000      Masq    1      0          0
FWM  00000103 rr
  -> 0AF00103:0000      Masq    1      2          0
  -> 0AF00104:0000      Masq    1      2          0
"""
RULES = """\
-A INPUT -d 10.240.1.7/32 -j MARK --set-xmark 0x102/0xffffffff
-A INPUT -d 10.240.1.2/32 -j MARK --set-xmark 0x103/0xffffffff
"""
# Of Docker 29.10.2.
NFT_MAP = """\
table ip docker-lb-nat {
    map nat-service-vip {
        typeof ip daddr . numgen random mod 65536 : ip daddr
        flags interval
        counter
        elements = { 10.240.1.2 . 0-32767 counter packets 0 bytes 0 : 10.240.1.3,
                 10.240.1.2 . 32768-65535 counter packets 12 bytes 720 : 10.240.1.4,
                 10.240.1.7 . 0-65535 counter packets 0 bytes 0 : 10.240.1.8 }
    }
}
"""


@pytest.mark.parametrize(
    ("rules", "table", "seen"),
    [
        (RULES, IPVS_TABLE, []),
        ("", IPVS_TABLE, ["no rule marks packets for 10.240.1.2, so IPVS does not take them"]),
        (
            RULES,
            IPVS_TABLE.replace("04:0000      Masq    1", "04:0000      Masq    0"),
            ["IPVS does not know web.4"],
        ),
        (
            RULES,
            f"{IPVS_TABLE}  -> 0AF00109:0000      Masq    1",
            ["IPVS sends to 10.240.1.9, where no task runs"],
        ),
    ],
)
def test_trace_reports_missing_fwmark_rule_and_ipvs_backends_differing_from_swarm_tasks(rules, table, seen):
    hop = build_virtual_address_hop(*make_service(), parse_balancer("10.240.1.2", rules, table, "1\n", ""))
    assert [problem.seen for problem in hop.problems] == seen


@pytest.mark.parametrize(
    ("listed", "seen"),
    [
        (NFT_MAP, []),
        (NFT_MAP.replace(" counter packets 0 bytes 0", ""), []),
        (NFT_MAP.replace("1.2 .", "1.20 ."), ["nftables has no task for 10.240.1.2"]),
        (NFT_MAP.replace("1.4", "1.3"), ["nftables does not know web.4"]),
        (NFT_MAP.replace("1.7 .", "1.2 ."), ["nftables sends to 10.240.1.8, where no task runs"]),
    ],
)
def test_trace_reads_a_balancer_of_nftables_which_needs_no_mark(listed, seen):
    hop = build_virtual_address_hop(*make_service(), parse_balancer("10.240.1.2", "", "", "1\n", listed))
    assert [problem.seen for problem in hop.problems] == seen


def test_balancer_that_works_in_an_unknown_way_names_the_engine_and_is_no_fault():
    hop = build_unread_balancer_hop(*make_service(), "31.0.1")
    assert (hop.ok, hop.shows) == (True, ("the table of Docker 31.0.1 can't be read",))


def make_service():
    """Return a balancer, and a service with two tasks."""
    endpoint = ContainerEndpoint("back", "n", "e", "10.240.1.6", 24, "", "")
    sandbox = BalancerSandbox("a", BALANCER_NAME, "e", "", True, 0, "", (endpoint,))
    balancer_end = PathEnd(sandbox, endpoint, PathHost("a", None, None, {}, ""))
    tasks = tuple(ServiceTask(f"web.{n}", "", addresses={"n": f"10.240.1.{n}"}) for n in (3, 4))
    return balancer_end, SwarmService("web", virtual={"n": "10.240.1.2"}, tasks=tasks)
