"""Synthetic proofs, for tests of reports and for the picture in docs/."""

from __future__ import annotations

import random
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.egress import add_egress_results
from overweave.checks.proof.matrix import (
    HEAVY_CHECKS,
    OVERLAY_CHECKS,
    UNDERLAY_CHECKS,
    Cause,
    EgressResult,
    EncryptionTraffic,
    IsolationResult,
    Matrix,
    PairResult,
    VxlanEvidence,
    list_heavy_check_peers,
)

REPORT_TIME = datetime(2026, 3, 14, 9, 26, 53, tzinfo=UTC)


def make_host_names(count):
    return tuple(f"host{number}" for number in range(1, count + 1))


def make_host_address(host):
    return f"10.96.0.{10 + int(host[4:])}"


def make_pair(source, target, trip=0.3, *, loss=0.0, red=(), under_red=(), wanted=OVERLAY_CHECKS):
    """Return the results for a pair of hosts, with the round-trip time ``trip`` in milliseconds.

    Failed checks have the same messages as in a real proof.
    """
    overlay = {
        "dns": Verdict(True, f"10.211.0.{target[4:]}"),
        "icmp": Verdict(True, f"{trip} ms", trip, loss),
        "udp": Verdict(True, "1 of 1 arrived"),
        "connect": Verdict(True, f"{trip} ms", trip),
        "tcp": Verdict(True, "1048576 bytes there and back"),
        "mtu": Verdict(True, "1450"),
        "vxlan": Verdict(True, f"VNI 256 to {make_host_address(target)}"),
    }
    failure_details = {"icmp": "no reply to 3 pings", "tcp": "1048576 bytes did not come back"}
    failure_details |= {
        "mtu": "no reply to a packet of 1450 bytes",
        "udp": "0 of 1 arrived",
        "connect": "no answer",
    }
    overlay |= {check: Verdict(False, failure_details.get(check, "no answer")) for check in red}
    underlay = {check: Verdict(True, "arrived") for check in UNDERLAY_CHECKS}
    underlay["icmp"] = Verdict(True, f"{trip / 2:.3g} ms", trip / 2, 0.0)
    underlay |= {check: Verdict(False, "0 of 3 arrived") for check in under_red}
    overlay = {check: overlay[check] for check in OVERLAY_CHECKS if check in wanted}
    return PairResult(source, target, overlay, underlay, wanted)


def make_fleet_proof(count, change=None, **more):
    """Return a passing proof. ``change`` may return other arguments to `make_pair` for a source and a
    target."""
    hosts = make_host_names(count)
    rng = random.Random(count)
    pairs, left_out = [], dict.fromkeys(HEAVY_CHECKS, 0)
    for source in hosts:
        near = list_heavy_check_peers(hosts, source)
        for target in hosts:
            if source == target:
                continue
            trip = round(0.2 + 0.25 * rng.random() ** 2, 3)
            wanted = (
                OVERLAY_CHECKS
                if target in near
                else tuple(c for c in OVERLAY_CHECKS if c not in HEAVY_CHECKS)
            )
            for check in set(OVERLAY_CHECKS) - set(wanted):
                left_out[check] += 1
            pair_options = {"trip": trip, "wanted": wanted} | ((change and change(source, target)) or {})
            pairs.append(make_pair(source, target, **pair_options))
    evidence = {
        host: VxlanEvidence(256, make_host_address(host), 1200 + n, 1190 + n) for n, host in enumerate(hosts)
    }
    proof = Matrix(
        "overweave",
        hosts,
        tuple(pairs),
        evidence,
        seconds=round(0.5 + count * 0.1, 1),
        left_out={check: number for check, number in left_out.items() if number},
    )
    return replace(proof, **more)


def make_proof_without_perl():
    """Return a proof of three hosts, one of which has no Perl."""
    wanted = ("dns", "icmp", "tcp", "mtu", "vxlan")
    proof = make_fleet_proof(3, lambda a, b: {"wanted": wanted}, without_perl=("host2",), left_out={})
    return replace(proof, pairs=tuple(replace(pair, underlay={}) for pair in proof.pairs))


def make_egress_proof():
    """Return a proof of four hosts, one in each egress state."""
    states = [("failed", "a reset"), ("passed", ""), ("accepted", "no answer"), ("unmeasured", "no Python")]
    return add_egress_results(
        make_fleet_proof(4),
        tuple(EgressResult(f"host{n}", "db:5432", *state) for n, state in enumerate(states, 1)),
    )


def make_encrypted_proof(count=3, **others):
    """Return a proof of an encrypted overlay. ``others`` overrides the traffic of single hosts."""
    return make_fleet_proof(
        count,
        encryption="ESP",
        traffic=dict.fromkeys(make_host_names(count), EncryptionTraffic(0, 140)) | others,
    )


LEAKED_TRAFFIC = EncryptionTraffic(37, 5, ("VXLAN to host1, VNI 4097: 10.0.1.2 -> 10.0.1.3, TCP port 80",))
LEAK_MESSAGE = "37 packets in clear, such as VXLAN to host1, VNI 4097: 10.0.1.2 -> 10.0.1.3, TCP port 80"


VXLAN_CHECKS = ("icmp", "udp", "connect", "tcp", "mtu")


@cache
def make_two_fault_proof(count=25):
    """Return a proof with two faults and a slow path.

    VXLAN is dropped to and from host7. Between host14 and host19 the overlay passes only small packets.
    Traffic from host3 to host22 is slow.
    """

    def change(source, target):
        if "host7" in (source, target):
            return {"red": VXLAN_CHECKS, "under_red": ("udp-4789",)}
        if {source, target} == {"host14", "host19"}:
            return {"red": ("tcp", "mtu")}
        if (source, target) == ("host3", "host22"):
            return {"trip": 41.0, "loss": 0.12}
        return None

    hosts = make_host_names(count)
    dead = tuple(p for h in hosts if h != "host7" for p in (("host7", h), (h, "host7")))
    causes = (
        Cause(
            "vxlan-blocked",
            "host7",
            "no VXLAN frame gets in or out, and all else does",
            "open UDP 4789 on host7, both ways: `nft insert rule inet site input udp dport 4789 accept`",
            ("moby#29979", "moby#33416"),
            dead,
        ),
        Cause(
            "mtu",
            "host14 <-> host19",
            "small packets pass, full-size ones don't",
            "set `network: mtu:` to the smallest on the path and deploy with --replace-network",
            ("moby#24906",),
            (("host14", "host19"), ("host19", "host14")),
        ),
    )
    isolation = tuple(IsolationResult(host, "a container of the network other", "") for host in hosts[:2])
    return make_fleet_proof(
        count, change, causes=causes, isolation=isolation, between="probe containers that end with the proof"
    )


HOSTILE_STRINGS = [
    "</script><script>document.title='broken'</script>",
    "<img src=x onerror=\"document.title='broken'\">",
    '"><svg/onload=document.title="broken">',
    "]]>&lt;&amp;<!--",
    "\x1b[31mred\x00\x08\x7f",
    "\u202eesrever\u2066 \ufffe half \udcff\ud800",
    'back\\slash "quote" \n# TYPE x counter\nx 1',
    "{{ 7 * 7 }}{% raw %}",
    "",
    "x" * 3000,
]


def make_hostile_proof(word):
    """Return a proof in which every externally supplied string is ``word``."""
    bad = {check: Verdict(False, word) for check in OVERLAY_CHECKS}
    forward = PairResult(word, "b", bad, {check: Verdict(False, word) for check in UNDERLAY_CHECKS})
    back = PairResult("b", word, {check: Verdict(True, word, 0.3, 0.5) for check in OVERLAY_CHECKS})
    cause = Cause(word, word, word, word, (word,), ((word, "b"), (word, word)))
    evidence = {word: VxlanEvidence(256, word, 1, 1)}
    return Matrix(
        word,
        (word, "b"),
        (forward, back),
        evidence,
        1.0,
        (cause,),
        between=word,
        left_out={word: 3},
        isolation=(IsolationResult(word, word, word),),
        without_perl=(word,),
        egress=(EgressResult(word, word, "failed", word), EgressResult(word, word, "unmeasured", word)),
        encryption="ESP",
        traffic={word: EncryptionTraffic(1, 2, (word,), word), "b": EncryptionTraffic(0, 0, (), word)},
    )
