"""The main workflow: deploy on clean hosts, prove, repeat without changes, destroy, and deploy again."""

from __future__ import annotations

import json
import re
from contextlib import closing

import pytest
from tests.lab.bed import CONSUL_CURL, DROP_IN
from tests.lab.host_state import get_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO, load_json_report, make_directed_pairs
from tests.lab.pages import run_page
from tests.lab.slot import NET

from overweave.backends.cluster_store.backup import file as backup_file

pytestmark = pytest.mark.lab

ADDRESSES = {"host1": f"{NET}.11", "host2": f"{NET}.12", "host3": f"{NET}.13"}
EXPECTED_DROP_IN = f"""\
[Service]
EnvironmentFile=-/etc/overweave/engine.env
ExecStart=
ExecStart=/usr/sbin/dockerd -H fd:// --containerd=/run/containerd/containerd.sock $DOCKER_OPTS \
--cluster-store=consul://{NET}.11:8501 --cluster-advertise={{address}}:2376 \
--cluster-store-opt=discovery.heartbeat=2 --cluster-store-opt=discovery.ttl=20 \
--cluster-store-opt=kv.cacertfile=/etc/overweave/tls.pem \
--cluster-store-opt=kv.certfile=/etc/overweave/tls.pem --cluster-store-opt=kv.keyfile=/etc/overweave/tls.pem
"""


@pytest.fixture
def first(bed):
    """Deploy on clean hosts with the README's command, and return the result and the JSON proof."""
    bed.make_bare()
    file = bed.folder / "proof.json"
    ran = bed.fab("deploy-overlay", "-H", "host1,host2,host3", "--json", str(file))
    return ran, load_json_report(file) if file.exists() else {}


def check_green_matrix(first):
    ran, _ = first
    assert ran.status == 0
    table, evidence = re.split(r"6 of 6 directed pairs green on overweave in \d+\.\d s ", ran.out)
    cell = r"((ok|SLOW) \d+(\.\d+)? ms|-) *"
    row = rf"host\d +({cell}){{3}}\n"
    plan, _, table = table.partition("from \\ to")
    assert plan.startswith(
        "plan, in this order: guard, configuration and store, engines, gate, network, anchors\n"
    )
    assert "\n\nhost1\n  accept tcp 7946, udp 4789, udp 7946 only from the fleet\n" in plan
    assert "\n  record its present state, so that `destroy-overlay` can restore it\n" in plan
    assert re.fullmatch(rf" +host1 +host2 +host3 *\n{row}{row}{row}", table), table
    assert re.fullmatch(
        r"\(dns, icmp, udp, connect, tcp, mtu, vxlan\)(, between .*)?\n"
        r"(cells: .* slow\n)?"
        r"(round trip: median .* ms, worst .* ms \(host\d -> host\d\)\n)?"
        r"egress from the anchors: 3 passed\n"
        r"through VXLAN: VNI \d+, 3 VTEPs, \d+ packets out and \d+ in while it was checked\n",
        evidence,
    )
    assert re.search(
        r"^ *\d+\.\d s  proven\n.* s  next: .*`docker run --network overweave IMAGE`.*\n\Z",
        ran.err,
        re.MULTILINE,
    )


def check_each_step_is_reported_once(first):
    assert "the engines use Consul on host1" in first[0].err
    assert f"by the drop-in {DROP_IN}" in first[0].err
    reported = [line.split("s  ", 1)[1] for line in first[0].err.splitlines()]
    for number in (1, 2, 3):
        for step in (
            f"write {DROP_IN}",
            "restart the engine: the running engine does not have the flags",
            "upload image busybox:1.30.1",
            f"run container overweave-anchor-overweave-host{number} from busybox:1.30.1",
        ):
            assert reported.count(f"host{number}     {step}") == 1, step
    assert reported.count("host1     create overlay network overweave (10.211.0.0/16)") == 1
    assert not [line for line in reported if "consul" in line and not line.startswith("host1")]


def check_json_has_vxlan_evidence(first):
    _, proof = first
    assert (proof["version"], proof["kind"], proof["network"]) == (1, "proof", "overweave")
    assert (proof["green"], proof["changed"], proof["causes"]) == (True, True, [])
    assert proof["hosts"] == ["host1", "host2", "host3"]
    assert {(p["from"], p["to"]) for p in proof["pairs"]} == make_directed_pairs("host1", "host2", "host3")
    for pair in proof["pairs"]:
        checks = pair["checks"]
        assert set(checks) == {"dns", "icmp", "udp", "connect", "tcp", "mtu", "vxlan"}
        assert pair["green"]
        assert all(check["ok"] for check in checks.values())
        assert checks["dns"]["detail"].startswith("10.211.")
        assert checks["icmp"]["detail"].endswith(" ms")
        assert checks["tcp"]["detail"] == str(1 << 20)
        assert checks["mtu"]["detail"] == "1450"
        assert re.fullmatch(rf"VNI \d+ to {ADDRESSES[pair['to']]}", checks["vxlan"]["detail"])
    assert {name: evidence["vtep"] for name, evidence in proof["evidence"].items()} == ADDRESSES
    for its in proof["evidence"].values():
        assert its["vni"] == 256
        # 2 MiB of TCP each way, in segments of at most 64 KiB: the kernel counts before it cuts them up.
        assert its["sent"] > 32
        assert its["received"] > 32


def check_unit_keeps_its_line_and_gets_flags(bed):
    for name, state in bed.state().items():
        text = bed.do(name, f"cat {DROP_IN}; stat -c %a {DROP_IN}")
        assert EXPECTED_DROP_IN.format(address=ADDRESSES[name]) in text
        assert text.endswith("\n644\n")
        assert bed.pristine[name].as_made["unit"] in state.as_made["unit"]
        flags = state.as_made["arguments"].removeprefix(bed.pristine[name].as_made["arguments"])
        assert (
            flags.split()
            == EXPECTED_DROP_IN.format(address=ADDRESSES[name]).split("$DOCKER_OPTS ")[1].split()
        )


def check_reload_is_refused(bed):
    before = bed.pids()
    result = bed.hosts[1].run(("systemctl", "reload", "docker"))
    assert not result.ok
    journal = bed.do("host2", "journalctl -u docker -o cat -n 20 --no-pager")
    assert "reload would stop the overlay heartbeat: use systemctl restart docker\n" in journal
    assert bed.pids() == before


def check_consul_runs_in_host_mode(bed):
    with closing(bed.at("host1")) as engine:
        consul = engine.inspect_container("consul")
    assert consul["State"]["Running"]
    assert consul["HostConfig"]["NetworkMode"] == "host"
    assert consul["HostConfig"]["RestartPolicy"]["Name"] == "always"
    assert consul["HostConfig"]["Binds"] == ["overweave-consul:/consul/data"]
    assert "-ui" in consul["Args"]
    config = json.loads(bed.do("host1", "cat /etc/overweave/consul.json"))
    assert config["performance"] == {"raft_multiplier": 1}
    # Root inside may do nothing that a container's root usually may.
    assert bed.do("host1", "grep ^CapEff: /proc/$(pgrep -x consul)/status").split()[1] == f"{2:016x}"
    bound = bed.do("host1", "ss -Hltun | awk '{ print $5 }'").split()
    consuls = {b for b in bound if b.rpartition(":")[2] in ("8300", "8301", "8500", "8501", "8600")}
    assert {b.rpartition(":")[0] for b in consuls} == {"127.0.0.1", f"{NET}.11"}
    assert {"127.0.0.1:8500", "127.0.0.1:8501", f"{NET}.11:8501"} <= consuls
    assert f"{NET}.11:8500" not in consuls, "HTTP is for the host itself"


def check_engine_api_is_not_on_tcp(bed):
    for host in bed.hosts:
        assert ":2375" not in bed.do(host.name, "ss -Hltn")
        assert ":2376" not in bed.do(host.name, "ss -Hltn")


def check_engines_are_registered(bed):
    url = "http://127.0.0.1:8500/v1/kv/docker/nodes/?keys"
    keys = json.loads(bed.do("host1", f"{CONSUL_CURL} '{url}'"))
    assert sorted(keys) == [f"docker/nodes/{address}:2376" for address in ADDRESSES.values()]


def check_proof_leaves_nothing(bed):
    assert bed.probes() == []
    url = "http://127.0.0.1:8500/v1/kv/docker/network/v1.0/endpoint/?recurse"
    endpoints = bed.do(
        "host1",
        f"{CONSUL_CURL} '{url}' | grep -o '\"Value\":\"[^\"]*' | cut -d'\"' -f4 | "
        'while read -r v; do echo "$v" | base64 -d; echo; done',
    )
    names = sorted(json.loads(line)["name"] for line in endpoints.splitlines() if line)
    assert names == [f"overweave-anchor-overweave-host{n}" for n in (1, 2, 3)]


def check_each_host_has_an_anchor(bed):
    for name, state in bed.state().items():
        anchors = [c for c in state.as_made["containers"] if c != "/consul"]
        assert anchors == [f"/overweave-anchor-overweave-{name}"]
        image, running, policy = state.as_made["containers"][anchors[0]]
        assert (image, running, policy["Name"]) == ("busybox:1.30.1", True, "always")


def check_no_engine_thread_is_lost(bed):
    script = """
        pid=$(systemctl show -p MainPID --value docker.service)
        readlink /proc/$pid/task/*/ns/net | sort -u
        echo
        { find /run/docker/netns ! -type d -exec stat -L -c 'net:[%i]' {} +; readlink /proc/1/ns/net; }
    """
    for host in bed.hosts:
        threads, _, used = bed.do(host.name, script).partition("\n\n")
        assert set(threads.split()) <= set(used.split())


def check_second_deployment_does_nothing(bed):
    before = bed.state()
    file = bed.folder / "again.json"
    ran = bed.fab("deploy-overlay", "-H", "host1,host2,host3", "--json", str(file))
    assert (ran.status, ran.out, ran.said) == (0, NOTHING_TO_DO, "")
    report = load_json_report(file)
    assert report.pop("chosen")["mtu_why"] == "the network has it"
    assert report == {"version": 1, "kind": "deployment", "changed": False}
    assert bed.state() == before
    plan = bed.fab("plan-overlay")
    assert (plan.status, plan.out, plan.said) == (0, "nothing to do\n", "")


def check_validation_changes_nothing(deployed):
    before = deployed.state()
    file = deployed.folder / "proof.json"
    ran = deployed.fab("validate-overlay", "--json", str(file))
    assert ran.status == 0
    assert ALL_PAIRS_GREEN in ran.out
    assert load_json_report(file)["green"]
    assert deployed.state() == before
    assert deployed.deploy().out == NOTHING_TO_DO


def reach_containers_by_name(deployed):
    """Follow the tutorial page in which containers reach each other by name."""
    deployed.undo += [
        lambda: deployed.do("host1", "docker rm -f web"),
        lambda: deployed.do("host2", "docker rm -f client"),
    ]
    run_page(deployed, "overlay-by-consul")
    deployed.mend()


def destroy_and_deploy_again(deployed):
    saved = deployed.folder / "before-it-goes.tar"
    ran = deployed.fab("runbook.take-everything-away", "--backup", str(saved), "--yes")
    assert (ran.status, ran.said) == (0, "")
    assert ran.out.endswith(
        "\nthe overlay is removed from host1, host2, host3; Docker stays installed\n"
        "nothing to do: nothing of Overweave is here\n"
    )
    # They had no images.
    original_state = {
        name: state | {"images": {}} for name, state in get_persistent_state(deployed.pristine).items()
    }
    assert get_persistent_state(deployed.state()) == original_state
    assert [network.name for network in backup_file.read_backup(saved).about.networks] == ["overweave"]
    ran = deployed.fab("deploy-overlay")
    assert ran.status == 0
    assert ALL_PAIRS_GREEN in ran.out
    assert re.search(r"VNI \d+,", ran.out)


def test_deploy_and_destroy_preserve_existing_user_resources(clean):
    """The user has a network, containers, volumes and images, including an image that Overweave needs too."""
    folder = "/etc/systemd/system/docker.service.d"
    clean.undo += [
        lambda: clean.do("host1", f"rm -rf {folder}/10-mine.conf; rmdir {folder} 2>/dev/null || true"),
        clean.make_clean,
    ]
    clean.do(
        "host1",
        f"mkdir -p {folder}; printf '[Service]\\nEnvironment=MINE=1\\n' > {folder}/10-mine.conf\n"
        "systemctl daemon-reload\n"
        "docker network create --subnet 172.30.0.0/24 --gateway 172.30.0.1 mine >/dev/null\n"
        "docker run -d --name keep --stop-signal KILL --network mine --restart always -v kept:/data "
        "busybox:1.30.1 sh -c 'while :; do sleep 60; done'\n"
        "docker create --name rests busybox:1.30.1 true",
    )
    before = clean.state()
    asked = clean.fab("deploy-overlay")
    assert asked.status == 2
    assert asked.said == (
        "overweave: Engines restart, and these containers with them: keep on host1. Nobody is there to ask.\n"
        "  -> add --yes to go on without asking"
    )
    assert clean.state() == before
    assert ALL_PAIRS_GREEN in clean.deploy().ok().out
    during = clean.state()["host1"].as_made
    assert during["containers"]["/keep"] == before["host1"].as_made["containers"]["/keep"]
    assert "mine" in during["networks"]
    clean.fab("destroy-overlay", "--yes").ok()
    assert get_persistent_state(clean.state()) == get_persistent_state(before)


def test_consul_overlay_deploys_idempotently_and_redeploys_after_destroy(first, bed):
    check_green_matrix(first)
    check_each_step_is_reported_once(first)
    check_json_has_vxlan_evidence(first)
    check_unit_keeps_its_line_and_gets_flags(bed)
    check_reload_is_refused(bed)
    check_consul_runs_in_host_mode(bed)
    check_engine_api_is_not_on_tcp(bed)
    check_engines_are_registered(bed)
    check_proof_leaves_nothing(bed)
    check_each_host_has_an_anchor(bed)
    check_no_engine_thread_is_lost(bed)
    check_second_deployment_does_nothing(bed)
    check_validation_changes_nothing(bed)
    reach_containers_by_name(bed)
    destroy_and_deploy_again(bed)
