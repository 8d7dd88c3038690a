"""Tests the facts that only preflight needs, with answers of real hosts and malformed ones."""

from __future__ import annotations

import os
import shlex
import subprocess
from ipaddress import IPv4Address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.command import Result, query
from overweave.remote.facts import disks, dns, firewall, kernel, machine, parsing, systemd
from overweave.remote.facts.disks import Disk
from overweave.remote.facts.dns import Names
from overweave.remote.facts.kernel import Kernel, Nic
from overweave.remote.facts.systemd import Service

from .answers import MISSING, answers

LINKS = "bridge \nveth \nvxlan \n"
FORWARD, FILTER, LIMIT = kernel.FORWARD, kernel.BRIDGE, kernel.NEIGHBOURS
SETTINGS = f"{FORWARD}:1\n{FILTER}:1\n{LIMIT}:1024\n"
CARDS = "eth0\teth0\tvmxnet3\ton\t\nbond0\tbond0\tbonding\toff\t\nbond0\teth1\tvirtio_net\t\n"


def of_kernel(links=LINKS, settings=SETTINGS, nics=CARDS, encryption="yes\n"):
    told = {"ip xfrm": encryption, "ip link add": links, "/proc/sys/net": settings, "ethtool": nics}
    return kernel.parse_kernel(answers(kernel.question(("eth0", "bond0")).queries, told))


def test_a_kernel_that_has_everything():
    assert of_kernel() == Kernel(
        links={"bridge": "", "veth": "", "vxlan": ""},
        forwards=True,
        neighbours=1024,
        bridge_filter=True,
        nics=(
            Nic("eth0", "eth0", "vmxnet3", True),
            Nic("bond0", "bond0", "bonding", False),
            Nic("bond0", "eth1", "virtio_net", None),
        ),
    )


@pytest.mark.parametrize(
    ("said", "why"),
    [
        ("yes\n", ""),
        ("Error: Requested AEAD algorithm not found.\n", "Error: Requested AEAD algorithm not found."),
        ("status 127\n", "status 127"),
        (MISSING, "the test printed no reason"),
    ],
)
def test_a_kernel_that_can_not_encrypt_says_why(said, why):
    assert of_kernel(encryption=said).unencrypted == why


@pytest.mark.parametrize(
    ("said", "links"),
    [
        ("bridge \nveth \nvxlan RTNETLINK answers: Operation not supported\n",
         {"bridge": "", "veth": "", "vxlan": "RTNETLINK answers: Operation not supported"}),
        ("- 127\n", {}),
        (MISSING, {}),
    ],
)  # fmt: skip
def test_links_that_can_not_be_made_come_with_the_reason(said, links):
    assert of_kernel(links=said).links == links


@pytest.mark.parametrize(
    ("said", "forwards", "neighbours", "bridge_filter"),
    [
        (f"{FORWARD}:0\nbr_netfilter:yes\n", False, None, True),
        (f"{FILTER}:0\n{LIMIT}:x\n", None, None, True),
        (f"{FORWARD}:1\n{LIMIT}:8192\n", True, 8192, False),
    ],
)
def test_settings(said, forwards, neighbours, bridge_filter):
    found = of_kernel(settings=said)
    assert (found.forwards, found.neighbours, found.bridge_filter) == (forwards, neighbours, bridge_filter)


ROOM = """\
/data/docker
4096 25000 16777216 16333857
yes
/etc
4096 10 0 0
no
/var/lib

yes
/var/log
1 2 3
yes
"""


def test_disks():
    assert disks.parse_disks(answers(disks.question("/data/docker").queries, {"stat -f": ROOM})) == (
        Disk("/data/docker", 102_400_000, 16333857, True, for_images=True),
        Disk("/etc", 40960, None, False),
    )


CONTAINERD = """\
#!/bin/sh
[ "$*" = "config dump" ] && printf 'disabled_plugins = []\nroot = %s\n[plugins]\n  root = "/x"\n' {root}
"""


@pytest.mark.parametrize("quoted", ['"{}"', "'{}'"], ids=["containerd 1", "containerd 2"])
def test_images_that_containerd_keeps_are_on_its_disk(tmp_path, quoted):
    """Where the engine has its own folder does not matter to them."""
    (tmp_path / "containerd").write_text(CONTAINERD.format(root=shlex.quote(quoted.format(tmp_path))))
    (tmp_path / "containerd").chmod(0o755)
    (asked,) = disks.question("/var/lib/docker", in_containerd=True).queries
    path = f"{tmp_path}:{os.environ['PATH']}"
    done = subprocess.run(asked.words, env={"PATH": path}, capture_output=True, text=True, check=True)
    found = disks.parse_disks([Result(asked, 0, done.stdout, "")])
    assert [(disk.path, disk.for_images) for disk in found] == [
        (str(tmp_path), True),
        ("/var/lib/docker", False),
        *((path, False) for path in (disks.CONFIGURATION, disks.RECORDS, disks.LOGS, disks.RUN)),
    ]


@pytest.mark.parametrize(
    ("said", "ahead"),
    [("1795273719.568361678\n", 1795273609.568), ("1795273719.%N\n", 1795273609), ("x", None), ("-1", None),
     ("9" * 20, None), (MISSING, None)],
)  # fmt: skip
def test_the_time_is_that_in_the_middle_of_the_question(said, ahead):
    date = machine.DATE.parse(answers(machine.DATE.queries, {"date": said}))
    reading = machine.parse_clock(date, asked=100, answered=120)
    if ahead is None:
        assert reading is None
    else:
        assert reading.ahead == pytest.approx(ahead, abs=0.001)
        assert reading.give == 10


@pytest.mark.parametrize(
    ("files", "own", "found"),
    [
        ("", "10.0.0.11 web1\n", Names((), True)),
        (
            "# by hand\nnameserver 10.0.0.1\nsearch x\nnameserver fe80::1%eth0\nnameserver\n"
            "nameserver 127.0.0.53\nnameserver 10.0.0.1\n",
            (2, ""),
            Names((IPv4Address("10.0.0.1"), IPv4Address("127.0.0.53")), False),
        ),
        ("", (124, ""), Names((), False)),
        ("", (127, ""), Names((), None)),
    ],
)
def test_names(files, own, found):
    assert dns.question.parse(answers(dns.question.queries, {"resolv.conf": files, "getent": own})) == found


SHOWN = """\
Result=start-limit-hit
NRestarts=3
Id=docker.service
LoadState=loaded
ActiveState=failed
NeedDaemonReload=yes

Result=success
Id=docker.socket
LoadState=loaded
ActiveState=active
NeedDaemonReload=no

Id=containerd.service
LoadState=not-found
ActiveState=inactive
"""


def test_services():
    assert systemd.question.parse(answers(systemd.question.queries, {"systemctl": SHOWN})) == (
        Service("docker.service", "failed", "start-limit-hit", 3, True),
        Service("docker.socket", "active", "success", 0, False),
    )


RULES = "*filter\n:INPUT DROP [0:0]\n-A INPUT -p udp -j DROP\nCOMMIT\n"


@pytest.mark.parametrize(
    ("told", "tool", "tables", "problem"),
    [
        ({}, None, [], ""),
        ({f"sh {firewall.LIMIT} -a": "table inet filter {\n}\n"}, None, [],
         "nft is too old for JSON (before 0.9), or made without it"),
        ({f"sh {firewall.LIMIT} nft": RULES,
          "iptables -V'": "iptables v1.8.7 (nf_tables)\n"},
         "iptables-nft",
         [("iptables-nft", "filter")], ""),
        ({f"sh {firewall.LIMIT} legacy": RULES,
          "iptables -V'": "iptables v1.4.21\n"}, "iptables-legacy",
         [("iptables-legacy", "filter")], ""),
        ({f"sh {firewall.LIMIT} -j": "x"}, None, [],
         "nft printed something that makes no sense: JSONDecodeError"),
        ({f"sh {firewall.LIMIT} nft": RULES + "#" * firewall.LIMIT}, None,
         [("iptables-nft", "filter")],
         "there are more than 1.4 MB of rules"),
    ],
)  # fmt: skip
def test_firewalls(told, tool, tables, problem):
    found = firewall.question.parse(answers(firewall.question.queries, told))
    assert (found.tool, [(t.tool, t.name) for t in found.tables], found.problem) == (tool, tables, problem)


@pytest.mark.parametrize(
    ("said", "number"), [("12\n", 12), ("", None), ("-1", None), ("1" * 19, None), ("٣", None), ("1e3", None)]
)
def test_numbers_are_bounded(said, number):
    assert parsing.number(said) == number


LINES = st.sampled_from(
    ["bridge", "vxlan x", "- 1", "ipv4/ip_forward:1", "eth0\teth0\tx", "\t\t\t", "/etc", "1 2 3 4", "yes", "",
     "nameserver", "nameserver 1.2.3.4", "Id=docker.service", "LoadState=loaded", "NRestarts=x", "*filter",
     "-A INPUT", "12.5", "{}"]
)  # fmt: skip
PARSERS = {
    kernel.parse_kernel: 4,
    disks.parse_disks: 1,
    lambda results: machine.parse_clock(results[0].stdout, 1, 2): 1,
    dns.question.parse: 2,
    systemd.question.parse: 1,
    firewall.question.parse: 6,
}


@given(
    st.lists(st.tuples(st.integers(0, 255), st.lists(LINES | st.text(max_size=9)).map("\n".join)), min_size=1)
)
def test_no_answer_breaks_a_parser(said):
    for parse, count in PARSERS.items():
        results = [said[i % len(said)] for i in range(count)]
        parse([Result(query("x"), status, out, "") for status, out in results])
