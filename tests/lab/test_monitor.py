"""The monitors' life on the hosts: refused, rolled back, installed, kept, repaired, moved and removed."""

from __future__ import annotations

import json

import pytest
from tests.lab import drill, swarms
from tests.lab.bed import NOTHING_TO_DO, SLOT, bed_of, differences, fresh
from tests.lab.marks import CURRENT, on_both, on_current
from tests.lab.test_without_python import NO_PYTHON, OFFER_PYTHON, PYTHONS

from overweave.agent.monitor import TEXTFILE
from overweave.lab import faults
from overweave.lab.waiting import wait_for
from overweave.remote.facts.monitor import CONFIG, KEY, NAME, PROGRAM, UNIT_FILE

pytestmark = pytest.mark.lab
long = pytest.mark.long
FOLDER = "/srv/textfiles"
METRICS = "curl -s --max-time 5 {}/metrics || :"
LOCAL = "127.0.0.1:9789"
PID = f"systemctl show -p MainPID {NAME}"
FAILS_AT_9100 = f"""\
mkdir -p {UNIT_FILE}.d
printf '%s\\n' '[Service]' 'ExecStartPre=/bin/sh -c "! grep -q ,9100, {CONFIG}"' > {UNIT_FILE}.d/test.conf
"""
"""A fault that preflight can't see."""


def names(bed):
    return [host.name for host in bed.hosts]


def inventory(bed, **more):
    return bed.write("monitored.yml", bed.wanted() | more)


def gauge(bed, host, name, at=LOCAL):
    return bed.do(host, METRICS.format(at)).partition(f'overweave_{name}{{host="{host}"}} ')[2].split("\n")[0]


def await_healthy(bed, *hosts, at=LOCAL):
    for host in hosts or names(bed):
        wait_for(lambda host=host: gauge(bed, host, "healthy", at) == "1", 90, "a healthy monitor", host=host)


def await_probes(bed, host, kind, count, at):
    line = f'overweave_probes{{host="{host}",kind="{kind}",result="passed"}} {count}\n'
    wait_for(lambda: line in bed.do(host, METRICS.format(at)), 60, line, host=host)


def ring(bed, host):
    """The address at which a monitor asks each host."""
    settings, *_ = json.loads(bed.do(host, f"cat {CONFIG}"))
    return {name: address for name, *_, address in settings[1]}


def alarms(bed, *hosts):
    return {host: bed.do(host, f"journalctl -q -t {NAME} -p warning -o cat") for host in hosts or names(bed)}


def install(bed, *words, **more):
    bed.undo.append(lambda: bed.deploy("--no-monitor").ok())
    return bed.deploy("--monitor", *words, **more).ok()


def findings(ran):
    return {(one["check"], one["host"]): one for one in json.loads(ran.out)["findings"]}


@on_current
def test_preflight_names_what_a_monitor_would_lack_and_a_failed_one_is_rolled_back(deployed):
    bed = deployed
    before = bed.state()
    bed.do("host1", "systemd-run -q --collect --unit squatter python3 -m http.server -b 127.0.0.1 9100")
    bed.undo.append(lambda: bed.do("host1", "systemctl stop squatter || :"))
    wait_for(lambda: bool(bed.do("host1", "ss -Hlnt sport = :9100")), 30, "the other program")
    bed.drop("host2", "tcp", 9790, "host3")
    wanted = inventory(bed, monitor={"listen": "0.0.0.0:9100", "textfile": "/srv/nowhere"})

    ran = bed.fab("preflight", "--json", "-", inventory=wanted)
    errors = {key: one for key, one in findings(ran).items() if one["severity"] == "error"}
    assert ran.status == 4
    folders = {("monitor.textfile", name) for name in names(bed)}
    assert folders | {("ports.taken", "host1"), ("firewall.input", "host2")} <= errors.keys()
    assert "TCP 9100 at 0.0.0.0 is taken by python3" in errors["ports.taken", "host1"]["seen"]
    assert "drops tcp 9790 from host3" in errors["firewall.input", "host2"]["seen"]

    bed.mend()
    bed.do("host3", FAILS_AT_9100)
    bed.undo.append(lambda: bed.do("host3", f"rm -r {UNIT_FILE}.d"))
    ran = bed.deploy(inventory=inventory(bed, monitor={"listen": 9100}))
    assert "host3: the monitor does not start" in ran.said
    assert "changes rolled back on host1, host2, host3" in ran.said
    bed.mend()
    assert differences(before, bed.state()) == []
    assert [bed.do(name, f"systemctl list-units -q --all '{NAME}*'") for name in names(bed)] == [""] * 3


@on_both
def test_monitors_are_installed_kept_repaired_told_of_hosts_and_removed(deployed):
    bed = deployed
    for name in names(bed):
        bed.do(name, f"install -d -o nobody {FOLDER}")
        bed.undo.append(lambda name=name: bed.do(name, f"rmdir {FOLDER}"))
    wanted = inventory(bed, monitor={"listen": 9101, "textfile": FOLDER})
    ran, at = install(bed, inventory=wanted), "127.0.0.1:9101"
    assert all(gauge(bed, name, "healthy", at) for name in names(bed)), "they run when it ends"
    (key,) = {bed.do(name, f"stat -c %a {KEY}; cat {KEY}") for name in names(bed)}
    mode, secret = key.split()
    assert mode == "600"
    logs = "".join(path.read_text() for path in bed.home.rglob("*.log"))
    logs += bed.do("host1", "journalctl -o cat; cat /var/log/overweave/audit.jsonl")
    assert KEY in logs
    assert secret not in logs + ran.out + ran.err
    assert bed.deploy().out == NOTHING_TO_DO, "an inventory without the key keeps them as they are"

    bed.do("host2", f"docker run -d --name late --network overweave -p 8080:80 {bed.image} httpd -f")
    bed.undo.append(lambda: bed.do("host2", "docker rm -f late"))
    await_healthy(bed, at=at)
    await_probes(bed, "host2", "ports", 2, at)
    assert 'overweave_healthy{host="host1"} 1' in bed.do("host1", f"cat {FOLDER}/{TEXTFILE}")

    quiet, pid = alarms(bed, "host1", "host2"), bed.do("host1", PID)
    bed.fab("remove-host", "host3", "--yes").ok()
    assert bed.do("host3", f"ls -A {FOLDER}; ls -d /var/lib/overweave {UNIT_FILE} 2> /dev/null || :") == ""
    await_probes(bed, "host1", "peers", 2, at)
    bed.fab("add-host", "host3", "--yes").ok()
    assert bed.do("host3", f"cat {KEY}") == secret
    await_probes(bed, "host1", "peers", 3, at)
    await_healthy(bed, at=at)
    assert (alarms(bed, "host1", "host2"), bed.do("host1", PID)) == (quiet, pid)

    bed.do("host1", f"systemctl disable --now {NAME}")
    ran = bed.fab("status")
    assert ran.status == 1
    assert "monitors: 2 of 3 run\nNOT healthy: host1: the monitor is stopped." in ran.out
    assert "the monitor is stopped" in bed.fab("repair").ok().out
    assert bed.do("host1", f"systemctl is-active {NAME}; systemctl is-enabled {NAME}") == "active\nenabled\n"

    bed.mend()
    assert [
        path for host in bed.state().values() for path in host.as_made["files"] if "monitor" in path
    ] == []


@long
@on_current
def test_an_update_is_rolled_back_or_stays_and_a_run_on_some_hosts_hides_none(deployed):
    bed = deployed
    install(bed, inventory=inventory(bed, check={"accept": [{"finding": "egress.fleet"}]}))
    before = bed.state()
    bed.do("host3", FAILS_AT_9100)
    ran = bed.deploy(inventory=inventory(bed, monitor={"listen": 9100}))
    bed.do("host3", f"rm -r {UNIT_FILE}.d; systemctl daemon-reload")
    assert "changes rolled back on host1, host2, host3" in ran.said
    await_healthy(bed)
    assert differences(before, bed.state()) == []

    bed.do("host1", f"echo '# of another version' >> {PROGRAM}")
    bed.do("host2", f"chmod 644 {KEY}")
    assert ("monitor.key", "host2") in findings(bed.fab("doctor", "--json", "-"))
    assert "its program is not that of this version" in bed.deploy("-H", "host2,host1").ok().out
    assert list(ring(bed, "host1")) == names(bed)
    assert bed.do("host2", f"stat -c %a {KEY}; cat {KEY}") == "600\n" + bed.do("host3", f"cat {KEY}")


@long
def test_through_a_tunnel_a_reboot_a_new_address_a_dead_host_and_the_teardown(tmp_path):
    with swarms.hosts_with(CURRENT, tmp_path) as bed:
        before = bed.state()
        bed.deploy("--monitor").ok()
        await_healthy(bed)
        outside, quiet = ring(bed, "host1"), alarms(bed)

        bed.deploy("--encrypt").ok()
        assert set(ring(bed, "host1").values()).isdisjoint(outside.values())
        await_healthy(bed)
        assert alarms(bed) == quiet
        bed.do("host2", "iptables -I INPUT -p tcp --dport 9790 -j DROP")
        dropped = findings(bed.fab("doctor", "--json", "-"))["firewall.input", "host2"]
        bed.do("host2", dropped["fix"])
        bed.fab("doctor").ok()
        bed.do("host2", "iptables -F INPUT")
        await_healthy(bed)
        quiet = alarms(bed)
        bed.fab("leave-tunnel", "--yes").ok()
        assert ring(bed, "host1") == outside
        await_healthy(bed)
        assert alarms(bed) == quiet

        drill.off([bed.lab.host("host2")])
        drill.on([bed.lab.host("host2")])
        await_healthy(bed, "host2", "host1", "host3")
        assert bed.deploy("--dry-run").ok().out.startswith("nothing to do")

        wanted, lan = bed.wanted(), swarms.LAN
        bed.do(
            "host2", f"ip address add {lan}.22/32 dev eth0; ip route replace {lan}.0/25 dev eth0 src {lan}.22"
        )
        wanted["hosts"]["host2"]["advertise"] = f"{lan}.22"
        bed.write(bed.inventory.name, wanted)
        bed.fab("replace-address", "host2", "--yes").ok()
        assert ring(bed, "host1") == outside | {"host2": f"{lan}.22"}
        await_healthy(bed)

        faults.power_off(bed.lab.host("host3"))
        bed.fab("remove-host", "host3", "--dead", "--yes").ok()
        assert list(ring(bed, "host1")) == ["host1", "host2"]
        await_healthy(bed, "host1", "host2")
        bed.fab("destroy-overlay", "--yes", "-H", "host1,host2").ok()
        for name in ("host1", "host2"):
            assert bed._state(bed.lab.host(name)).as_made["files"] == before[name].as_made["files"]


@long
def test_hosts_behind_routers_in_a_tunnel_from_the_start(tmp_path):
    lab = fresh(f"w{SLOT}", hosts=3, subnet=f"10.99.{70 + SLOT}.0/24", engines=[CURRENT], behind_nat=2)
    with bed_of(lab, tmp_path) as bed:
        assert "host2 and host3 go through host1" in bed.deploy("--encrypt", "--monitor").ok().out
        await_healthy(bed)
        assert bed.deploy().out == NOTHING_TO_DO
        bed.fab("preflight").ok()


@long
def test_a_swarm_at_ipv6_addresses(tmp_path):
    with swarms.hosts_with(CURRENT, tmp_path) as bed:
        at = {name: f"fd00:96::1{name[-1]}" for name in names(bed)}
        for name, address in at.items():
            bed.do(name, f"ip -6 address add {address}/64 dev eth0 nodad")
        swarms.begin(bed, "--listen-addr '[::]:2377'", at["host1"])
        for name in ("host2", "host3"):
            swarms.join(bed, name, f"--listen-addr '[::]:2377' --advertise-addr {at[name]}")
        wanted = inventory(bed, monitor={"listen": "own"})
        bed.do("host2", "ip6tables -I INPUT -p tcp --dport 9790 -j DROP")
        bed.do(
            "host2",
            findings(bed.fab("preflight", "--json", "-", inventory=wanted))["firewall.input", "host2"]["fix"],
        )
        bed.deploy(inventory=wanted).ok()
        assert ring(bed, "host1") == at
        for name, address in at.items():
            await_healthy(bed, name, at=f"[{address}]:9789")
        assert bed.deploy().out == NOTHING_TO_DO


@long
def test_they_go_on_through_a_migration(deployed):
    bed = deployed
    bed.deploy("--monitor").ok()
    bed.undo.append(bed.make_clean)
    await_healthy(bed)
    bed.fab("migrate", "--to", "swarm", "--yes").ok()
    bed.fab("migrate", "--finish", "--yes").ok()
    await_healthy(bed)
    assert NAME not in bed.deploy("--dry-run", inventory=inventory(bed, backend="swarm", store={})).ok().out


@long
def test_python_comes_before_the_monitor_and_goes_after_it(tmp_path):
    with swarms.hosts_with(CURRENT, tmp_path, hosts=2) as bed:
        bed.do("host2", OFFER_PYTHON)
        bed.do("host2", "mv /srv/python /srv/later")
        bed.do("host2", NO_PYTHON)
        before = bed.state()
        ran = bed.deploy("--monitor")
        assert "the host has no Python 3.8 or later" in ran.said
        assert differences(before, bed.state()) == []
        bed.deploy().ok()
        ran = bed.deploy("--monitor")
        assert ran.status == 4
        assert "host2: the monitor needs Python 3.8 or later" in ran.said

        bed.do("host2", "mv /srv/later /srv/python; rm /var/lib/overweave/python-failed")
        bed.deploy("--monitor").ok()
        await_healthy(bed)
        bed.fab("destroy-overlay", "--yes").ok()
        assert bed.do("host2", PYTHONS) == ""
        assert differences(before, bed.state()) == []
