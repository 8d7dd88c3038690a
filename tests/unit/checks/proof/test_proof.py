"""A proof over fake hosts whose programs answer from a model of who reaches whom."""

from __future__ import annotations

import json

import pytest
from tests.contract.fakes import FakeClock, FakeEngine, FakeHost, write_saved_image

from overweave.agent.model.labels import PROBE_LABEL
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.choice import OVERLAY_ONLY, Choice, select_checks
from overweave.checks.proof.cleartext_capture import ExpectedEncryption
from overweave.checks.proof.diagnose import diagnose_causes
from overweave.checks.proof.matrix import (
    HEAVY_CHECKS,
    OVERLAY_CHECKS,
    RING_PEER_COUNT,
    EncryptionTraffic,
    IsolationResult,
    VxlanEvidence,
)
from overweave.checks.proof.pairs import assign_checks_to_pairs, count_skipped_pairs, prove
from overweave.checks.proof.proof_target import ProofTarget
from overweave.core.command import CommandResult
from overweave.core.errors import EngineError, Interrupted, OverweaveError, Refused
from overweave.core.model import Access, Host, ImageArchive
from overweave.core.names import make_container_name
from overweave.core.parallel import CancelFlag

IMAGE, MTU = "busybox:1.36", 1450
NETWORK = {"Name": "blue", "Driver": "overlay", "IPAM": {"Config": []}, "Options": {}}
NAMES = ("a", "b", "c:1")
VTEPS = {name: f"10.0.0.{n}" for n, name in enumerate(NAMES, start=1)}
AVOID = {"x on green": "10.9.9.9", "y on green": "10.9.9.8"}
PASSING_LINES = {
    "dns": "dns {n} {address}",
    "icmp": "icmp {n} 5 5 0.250 -",
    "connect": "connect {n} 0.125",
    "tcp": "tcp {n} ok",
    "mtu": "mtu {n} 1",
}
FAILING_LINES = {
    "dns": "dns {n} no answer",
    "icmp": "icmp {n} 25 0 - -",
    "connect": "connect {n} ETIMEDOUT",
    "tcp": "tcp {n} no connection",
    "mtu": "mtu {n} 0",
}


class FakeAgentStream:
    """A stream to the agent in a container on ``host``. It ends at the stage that ``host.lost`` names, if
    any."""

    def __init__(self, host, words):
        self.host, (self.token, self.number, address, mtu, *_) = host, words
        assert int(mtu) == MTU
        assert host.stands_at(address)
        self.peers, self.avoid, self.open = {}, {}, True
        self.out = [b""] if host.lost == "start" else []
        self._say(["missing python"] if not host.python else ["ready 40001 40002"])
        host.fleet.numbers[self.number] = host

    def _say(self, lines):
        self.out.append("".join(f"{self.token} {line}\n" for line in lines).encode())

    def sendall(self, data):
        for line in data.decode().splitlines():
            what, *words = line.split()
            if what == self.host.lost:
                self.out.append(b"")
            elif what == "peer":
                self.peers[words[0]] = words
            elif what == "avoid":
                self.avoid[words[0]] = words[1]
            else:
                getattr(self, what)()

    def _checks(self, which):
        for n, address, _, _, _, *checks in map(tuple, self.peers.values()):
            target = next(h for h in self.host.fleet.hosts.values() if h.stands_at(address))
            for check in checks:
                if check in which:
                    form = FAILING_LINES if (target.name, check) in self.host.red else PASSING_LINES
                    yield form[check].format(n=n, address=address)

    def light(self):
        self.host.fate()
        reached = [f"reached {n}" for n, address in self.avoid.items() if address in self.host.reaches]
        self._say([*self._checks(("dns", "icmp", "connect", "mtu")), *reached, "light-done"])

    def heavy(self):
        self._say([*self._checks(("tcp",)), "heavy-done"])

    def end(self):
        numbers = self.host.fleet.numbers
        came = [n for n, source in numbers.items() if (self.host.name, "udp") not in source.red]
        self._say([*(f"came {n} 3" for n in came), "bye"])

    def settimeout(self, seconds):
        self.seconds = seconds

    def recv(self, size):
        if not self.out:
            self.host.fleet.clock.now += self.seconds
            raise TimeoutError
        return self.out.pop(0)

    def close(self):
        self.open = False


class FakeCaptureStream(FakeAgentStream):
    """A stream to the program that captures packets on the interface of ``host``."""

    def __init__(self, host, words):
        self.host, (self.token, self.port, self.vnis, *_, self.others) = host, words
        self.open, self.out = True, []
        self._say(["ready"] if host.python else ["missing python"])

    def end(self):
        clear, encrypted = self.host.sends
        leak = [f"saw {self.others} vxlan 256 ip 10.211.0.2 10.211.1.2 1 0"] if clear else []
        self._say([*leak, f"sent {clear} {encrypted}", "bye"])


class CancelledEngine(FakeEngine):
    """An engine whose calls end when the run is cancelled, as calls over ssh do."""

    cancel = CancelFlag()

    def end_container(self, name):
        self.cancel.check()
        super().end_container(name)


class ProofHost(FakeHost):
    """A fake host whose checks pass, except the (target, check) pairs in ``red``.

    ``row``, if set, is the VTEP that all its FDB entries point to.
    """

    def __init__(self, name, number, folder, fleet):
        engine = CancelledEngine(name, subnet=f"10.211.{number}")
        super().__init__(Host(name, Access(VTEPS[name])), folder, engine)
        self.name, self.fleet = name, fleet
        self.red, self.reaches, self.python, self.row, self.sent, self.lost = set(), set(), True, None, 50, ""
        self.fate, self.looks, self.programs, self.namespace = (lambda: None), 0, [], True
        self.sends = (0, 40)
        archive = ImageArchive(write_saved_image(folder / "x.tar", IMAGE))
        self.engine.load_image(IMAGE, archive, lambda done, size: None)
        self.engine.create_network(NETWORK)

    def stands_at(self, address):
        """Return whether the address is in this host's container subnet."""
        return address.startswith(f"{self.engine._subnet}.")

    def serves(self, name, port):
        """Whether a server runs in that container, or beside it."""
        specs = [c["spec"] for n, c in self.engine._containers.items() if c["running"]]
        own = self.engine._containers[name]["spec"]
        beside = [spec for spec in specs if spec["HostConfig"]["NetworkMode"] == f"container:{name}"]
        return any(f"nc -ll -p {port} -e cat &" in " ".join(spec.get("Cmd", ())) for spec in [own, *beside])

    def start(self, command):
        kind = FakeAgentStream if command.words[4] else FakeCaptureStream
        self.programs.append(kind(self, command.words[8:]))
        return self.programs[-1]

    def ask(self, *queries):
        (query,) = queries
        mark, _, wanted = query.words[4:]
        assert wanted == f"overlay:{self.fleet.id}"
        self.looks += 1
        if not self.namespace:
            return (CommandResult(query, 0, "", ""),)
        link = {
            "ifname": "vxlan0",
            "flags": ["UP", "LOWER_UP"],
            "linkinfo": {"info_kind": "vxlan", "info_data": {"id": 256}},
            "stats64": {"tx": {"packets": 7 + self.sent * self.looks}, "rx": {"packets": 9}},
        }
        peers = [h for h in self.fleet.hosts.values() if h is not self and (h.name, "vxlan") not in self.red]
        neighbours, rows = [], []
        for peer in peers:
            for last in range(2, 5):
                address = f"{peer.engine._subnet}.{last}"
                neighbours.append({"dst": address, "lladdr": f"02:{address}", "state": ["PERMANENT"]})
                rows.append({"mac": f"02:{address}", "dst": self.row or VTEPS[peer.name], "ifname": "vxlan0"})
        parts = [
            f"1-x 42\nof {self.fleet.id[:10]}",
            *(json.dumps(part) for part in ([link], neighbours, rows, [])),
        ]
        return (CommandResult(query, 0, "".join(f"{part}\n{mark}\n" for part in parts), ""),)

    def do(self, change):
        """Simulate the checks made with a container's busybox tools."""
        container, _, port, _, mtu, *peers = change.words[4:]
        assert self.engine.container(container)["State"]["Running"]
        assert int(mtu) == MTU
        lines = []
        for name, address in zip(peers[::2], peers[1::2], strict=True):
            target = next(h for h in self.fleet.hosts.values() if h.stands_at(address))
            assert target.serves(name, port)
            for check in ("dns", "icmp", "tcp", "mtu"):
                verdict = "red" if (target.name, check) in self.red else "ok"
                lines.append(f"{name} {check} {verdict} x")
        return CommandResult(change, 0, "\n".join(lines), "")


class FakeProofFleet:
    def __init__(self, folder):
        self.clock, self.hosts, self.numbers, self.said = FakeClock(), {}, {}, []
        for number, name in enumerate(NAMES):
            self.hosts[name] = ProofHost(name, number, folder / str(number), self)
        self.id = self.hosts["a"].engine.network("blue")["Id"]
        self.stands = {}

    def stand(self, *names):
        """Start a permanent anchor container on the network on each named host."""
        for name in names:
            engine = self.hosts[name].engine
            spec = {"Image": IMAGE, "HostConfig": {"NetworkMode": "blue"}}
            anchor_name = make_container_name("anchor", name)
            engine.create_container(anchor_name, spec)
            engine.start_container(anchor_name)
            self.stands[name] = anchor_name

    def prove(self, choice=OVERLAY_ONLY, cancel=None, avoid=AVOID, encryption=None):
        place = ProofTarget(
            "blue",
            self.id,
            MTU,
            VTEPS,
            dict.fromkeys(self.hosts, IMAGE),
            IMAGE,
            self.stands,
            avoid,
            encryption=encryption,
        )
        return prove(
            self.hosts,
            [place],
            choice,
            clock=self.clock,
            cancel=cancel or CancelFlag(),
            progress=lambda host, text: self.said.append(text),
        )[0]

    def left_over(self):
        return [
            c["Names"]
            for h in self.hosts.values()
            for c in h.engine.containers()
            if PROBE_LABEL in c["Labels"]
        ]

    def made(self):
        """Return whether a temporary probe container was created on any host."""
        calls = [call for h in self.hosts.values() for call in h.engine.calls]
        return any("creating container overweave-probe" in call for call in calls)


@pytest.fixture
def fleet(tmp_path):
    made = FakeProofFleet(tmp_path)
    yield made
    assert made.left_over() == []
    assert not any(program.open for host in made.hosts.values() for program in host.programs)


def map_failed_checks(matrix):
    return {(p.source, p.target): p.failed for p in matrix.red}


def test_connectivity_proof_reuses_idle_anchor_containers_instead_of_starting_new_ones(fleet):
    fleet.stand(*NAMES)
    seen = fleet.prove()
    matrix = seen.matrix
    assert matrix.green
    assert not fleet.made()
    assert (matrix.network, matrix.hosts, len(matrix.pairs)) == ("blue", NAMES, 6)
    assert matrix.between == "containers that stand on the network"
    assert (matrix.checks, matrix.left_out, matrix.isolation, seen.context.lost) == (
        OVERLAY_CHECKS,
        {},
        (),
        {},
    )
    assert matrix.pair("a", "b").checks["vxlan"] == Verdict(True, "VNI 256 to 10.0.0.2")
    assert matrix.evidence == {name: VxlanEvidence(256, at, 50, 0) for name, at in VTEPS.items()}
    assert seen.context.fdb == {(a, b): VTEPS[b] for a in NAMES for b in NAMES if a != b}
    assert fleet.said == ["proof: 6 directed pairs"]


@pytest.mark.parametrize("why", ["a host has none", "new ones were asked for", "nobody has any"])
def test_temporary_test_containers_start_on_request_or_if_a_host_has_no_permanent_one(fleet, why):
    fleet.stand(*{"a host has none": NAMES[:2], "new ones were asked for": NAMES}.get(why, ()))
    matrix = fleet.prove(select_checks(fresh=why == "new ones were asked for")).matrix
    assert matrix.green
    assert fleet.made()
    assert matrix.between == "containers made for this proof"
    assert fleet.said == ["proof: a probe container on each of 3 hosts", "proof: 6 directed pairs"]


@pytest.mark.parametrize("check", ["dns", "icmp", "udp", "connect", "tcp", "mtu"])
def test_failed_check_marks_only_affected_host_pair_as_failed_and_is_diagnosed(fleet, check):
    fleet.stand(*NAMES)
    fleet.hosts["b"].red = {("c:1", check)}
    seen = fleet.prove()
    assert map_failed_checks(seen.matrix) == {("b", "c:1"): (check,)}
    assert [cause.pairs for cause in diagnose_causes(seen.matrix, seen.context)] == [(("b", "c:1"),)]


def test_missing_or_wrong_fdb_entry_fails_vxlan_check(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["a"].red = {("b", check) for check in OVERLAY_CHECKS}
    fleet.hosts["b"].row = "10.0.0.99"
    seen = fleet.prove()
    checks = {(p.source, p.target): p.checks["vxlan"] for p in seen.matrix.pairs}
    assert checks["a", "b"] == Verdict(False, "no FDB entry")
    assert checks["b", "a"] == Verdict(False, "VNI 256 to 10.0.0.99")
    assert checks["a", "c:1"].ok
    assert (seen.context.fdb["a", "b"], seen.context.fdb["b", "a"]) == ("", "10.0.0.99")
    found = {(c.rule, c.where) for c in diagnose_causes(seen.matrix, seen.context)}
    assert found == {("row-missing", "a -> b"), ("other-address", "from b")}


def test_connectivity_proof_fails_when_packets_bypass_vxlan_device(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["a"].sent = 0
    matrix = fleet.prove().matrix
    assert map_failed_checks(matrix) == dict.fromkeys([("a", "b"), ("a", "c:1")], ("vxlan",))
    assert matrix.pair("a", "b").checks["vxlan"].detail == "no packet went through the vxlan device"
    assert select_checks("^(vxlan|dns)$").overlay == ("dns", "icmp", "vxlan"), "something has to send packets"


def test_missing_fdb_entry_fails_no_pair_whose_packets_cross_the_vxlan_device(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["b"].red = {("c:1", "vxlan")}
    matrix = fleet.prove().matrix
    assert matrix.green
    assert matrix.pair("b", "c:1").checks["vxlan"] == Verdict(True, "VNI 256")


def test_packets_decide_on_a_host_whose_overlay_namespace_is_not_found(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["a"].namespace, fleet.hosts["a"].red = False, {("b", "mtu")}
    seen = fleet.prove()
    assert map_failed_checks(seen.matrix) == {("a", "b"): ("mtu", "vxlan")}
    assert "vxlan" not in seen.matrix.pair("a", "c:1").wanted
    assert not [pair for pair in seen.context.fdb if pair[0] == "a"]
    assert ([*seen.matrix.unseen], [*seen.matrix.evidence]) == (["a"], ["b", "c:1"])


@pytest.mark.parametrize("at", ["start", "light", "heavy", "end"])
def test_host_lost_mid_test_fails_only_pairs_involving_it_and_is_diagnosed_once(fleet, at):
    fleet.stand(*NAMES)
    fleet.hosts["b"].lost = at
    seen = fleet.prove()
    assert seen.context.lost == {"b": "its checks ended early"}
    assert all("b" in pair for pair in map_failed_checks(seen.matrix))
    assert {("a", "b"), ("c:1", "b")} <= map_failed_checks(seen.matrix).keys()
    (cause,) = diagnose_causes(seen.matrix, seen.context)
    assert cause.rule == "silent-host"
    assert cause.seen == "some checks could not be made there: its checks ended early"


def test_connectivity_proof_runs_only_selected_checks(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["a"].red = {("b", "tcp"), ("b", "dns")}
    matrix = fleet.prove(select_checks("dns|icmp")).matrix
    assert matrix.checks == ("dns", "icmp")
    assert map_failed_checks(matrix) == {("a", "b"): ("dns",)}
    assert {tuple(p.checks) for p in matrix.pairs} == {("dns", "icmp")}


def test_reaching_container_on_another_network_fails_connectivity_proof(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["b"].reaches = {"10.9.9.8"}
    matrix = fleet.prove(Choice()).matrix
    assert [p for p in matrix.pairs if not p.green] == []
    assert not matrix.green
    assert len(matrix.isolation) == 6
    assert [i for i in matrix.isolation if i.reached] == [IsolationResult("b", "y on green", "y on green")]
    assert fleet.prove(OVERLAY_ONLY).matrix.isolation == ()


ESP = ExpectedEncryption({name: (address,) for name, address in VTEPS.items()})


def test_encryption_check_passes_if_only_encrypted_packets_leave_each_host(fleet):
    fleet.stand(*NAMES)
    matrix = fleet.prove(encryption=ESP).matrix
    assert (matrix.green, matrix.encryption) == (True, "ESP")
    assert matrix.traffic == dict.fromkeys(NAMES, EncryptionTraffic(0, 40))
    (watch,) = [program for program in fleet.hosts["a"].programs if isinstance(program, FakeCaptureStream)]
    assert (watch.port, watch.vnis) == ("4789", "256")
    assert fleet.prove().matrix.traffic == {}, "nobody says that it is encrypted"


@pytest.mark.parametrize(
    ("sends", "wrong"),
    [
        ((3, 40), "3 packets in clear, such as VXLAN to c:1, VNI 256: 10.211.0.2 -> 10.211.1.2, ICMP"),
        ((0, 0), "no encrypted packet left it: nothing is proven"),
    ],
)
def test_encryption_check_fails_on_cleartext_packets_or_when_no_packets_were_seen(fleet, sends, wrong):
    fleet.stand(*NAMES)
    fleet.hosts["b"].sends = sends
    seen = fleet.prove(encryption=ESP)
    assert (seen.matrix.green, seen.matrix.red) == (False, ())
    assert {name: sent.wrong for name, sent in seen.matrix.traffic.items()} == {
        "a": "",
        "b": wrong,
        "c:1": "",
    }
    found = diagnose_causes(seen.matrix, seen.context)
    assert [(c.rule, c.where) for c in found] == ([("clear", "b")] if sends[0] else [])


def test_network_isolation_breach_is_still_reported_if_host_stops_responding_afterwards(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["b"].reaches, fleet.hosts["b"].lost = {"10.9.9.8"}, "heavy"
    tried = fleet.prove(Choice()).matrix.isolation
    assert [i for i in tried if i.source == "b"] == [IsolationResult("b", "y on green", "y on green")]


def test_busybox_fallback_is_used_only_for_host_pairs_involving_host_without_python(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["b"].python = False
    fleet.hosts["a"].red = {("c:1", "udp"), ("b", "tcp")}
    seen = fleet.prove(Choice(), encryption=ESP)
    matrix = seen.matrix
    assert map_failed_checks(matrix) == {("a", "c:1"): ("udp",), ("a", "b"): ("tcp",)}
    assert matrix.checks == OVERLAY_CHECKS
    for pair in matrix.pairs:
        with_b = "b" in (pair.source, pair.target)
        assert pair.wanted == (("dns", "icmp", "tcp", "mtu", "vxlan") if with_b else OVERLAY_CHECKS)
    assert matrix.impossible == ("udp", "connect", "isolation", "clear")
    assert {tried.source for tried in matrix.isolation} == matrix.traffic.keys() == {"a", "c:1"}
    assert (matrix.left_out, matrix.without_perl) == ({}, ("b",))
    assert matrix.between == "containers that stand on the network"
    assert seen.context.lost == {}
    assert fleet.said == ["proof: 6 directed pairs", "no Python on b: checking these pairs with busybox"]
    assert seen.context.fdb["a", "b"] == VTEPS["b"]


def test_connectivity_proof_is_refused_when_all_selected_checks_need_missing_python(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["b"].python = fleet.hosts["a"].python = False
    with pytest.raises(Refused) as caught:
        fleet.prove(select_checks("^(udp|connect)$"))
    assert str(caught.value) == (
        "the chosen checks need Python 3.8 or later, which is missing on a, b\n"
        "  -> install it there, or choose from dns, icmp, tcp, mtu, vxlan"
    )


def test_probe_container_that_fails_to_start_raises_error_naming_host(fleet):
    fleet.hosts["b"].engine.remove_network("blue")
    with pytest.raises(
        EngineError, match=r"^b: starting container overweave-probe-[0-9a-f]{8}-b: network blue "
    ):
        fleet.prove()


def test_connectivity_proof_raises_error_naming_host_whose_anchor_container_is_stopped(fleet):
    fleet.stand(*NAMES)
    fleet.hosts["b"].engine.restart()
    fleet.hosts["b"].engine.hang_up()
    with pytest.raises(OverweaveError, match=r"^b: anchor-b has no address on blue, or does not run\n  -> "):
        fleet.prove()


def test_connectivity_proof_removes_its_temporary_containers_after_exception_or_ctrl_c(fleet):
    def fail():
        raise RuntimeError("broken")

    fleet.hosts["b"].fate = fail
    with pytest.raises(RuntimeError, match="broken"):
        fleet.prove()
    assert fleet.left_over() == []
    cancel = CancelFlag()

    def interrupt():
        cancel.set()
        cancel.check()

    for host in fleet.hosts.values():
        host.engine.cancel = cancel
    fleet.hosts["b"].fate = interrupt
    with pytest.raises(Interrupted):
        fleet.prove(cancel=cancel)
    assert fleet.made()


def test_large_fleet_runs_tcp_transfer_and_mtu_checks_only_against_next_ten_hosts():
    hosts = tuple(f"h{n}" for n in range(40))
    wanted = assign_checks_to_pairs(hosts, OVERLAY_ONLY)
    assert len(wanted) == 40 * 39
    for check in OVERLAY_CHECKS:
        made = sum(check in checks for checks in wanted.values())
        assert made == (40 * RING_PEER_COUNT if check in HEAVY_CHECKS else 40 * 39)
    assert wanted["h0", "h10"] == OVERLAY_CHECKS
    assert wanted["h0", "h11"] == tuple(c for c in OVERLAY_CHECKS if c not in HEAVY_CHECKS)
    assert set(assign_checks_to_pairs(hosts[:32], OVERLAY_ONLY).values()) == {OVERLAY_CHECKS}


def test_report_counts_checks_skipped_in_large_fleet():
    hosts = tuple(f"h{n}" for n in range(33))
    wanted = assign_checks_to_pairs(hosts, OVERLAY_ONLY)
    assert count_skipped_pairs(wanted, OVERLAY_ONLY) == {"tcp": 33 * 22, "mtu": 33 * 22}
    dns = select_checks("dns")
    assert count_skipped_pairs(assign_checks_to_pairs(hosts, dns), dns) == {}
