"""Bad input gets a clear error, word for word, and changes nothing."""

from __future__ import annotations

import pytest
from tests.lab import drill, swarms
from tests.lab.bed import DROP_IN
from tests.lab.host_state import diff_persistent_state
from tests.lab.marks import mark_long
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import NET

from overweave.lab.waiting import wait_for
from overweave.remote.ssh.errors import REFUSED_HINT

pytestmark = pytest.mark.lab


@pytest.fixture
def untouched(clean):
    """The clean bed; after the test it must be as it was, down to the processes."""
    before = clean.state()
    yield clean
    clean.mend()
    assert clean.state() == before


def assert_refused(bed, *words, status, said, **more):
    ran = bed.fab(*words, **more)
    assert (ran.status, ran.said, ran.out) == (status, f"overweave: {said}", ""), ran


def test_same_machine_under_two_names_is_refused(untouched):
    """Only ssh knows where an alias leads."""
    config = untouched.home / ".ssh/config"
    config.write_text(f"Host nfs\n  HostName {NET}.11\n  User root\n  IdentityFile {untouched.lab.key}\n")
    untouched.undo.append(config.unlink)
    for words in (("deploy-overlay",), ("validate-overlay", "--wait-lock", "100")):
        assert_refused(
            untouched,
            *words,
            "-H",
            "host1,host2,nfs",
            status=4,
            said="host1 and nfs are one machine\n  -> leave one of them out",
        )


def test_deploy_reports_refused_ssh_port_and_unreachable_host(untouched):
    kept = f"-H host1,host2:2222,root@{NET}.99 --connect-timeout 1"
    assert_refused(
        untouched,
        "-t",
        "1",
        "deploy-overlay",
        "-H",
        f"host1,host2:2222,root@{NET}.99",
        status=3,
        said=f"host2: unreachable: {NET}.12 port 2222: Connection refused\n"
        f"  -> {REFUSED_HINT}\n"
        f"{NET}.99: no answer from {NET}.99 port 22 within 1 s\n"
        "  -> is the host up, and does a firewall let ssh through?\n"
        "  nothing was changed: this command needs all of its hosts\n"
        f"  -> to go on without host2, {NET}.99, add --skip-unreachable\n"
        "  -> before a first deployment, or with a cluster store, use -H host1\n"
        f"  -> if host2 is gone for good: `overweave remove-host host2 --dead {kept}`\n"
        f"  -> if {NET}.99 is gone for good: `overweave remove-host {NET}.99 --dead {kept}`",
    )


def test_deploy_reports_rejected_ssh_key(untouched, tmp_path, other_key):
    inventory = untouched.wanted()
    inventory["hosts"]["host2"]["key"] = str(other_key)
    assert_refused(
        untouched,
        "deploy-overlay",
        inventory=untouched.write("i.yml", inventory),
        status=3,
        said=f"host2: user root was not let in at {NET}.12 port 22: no key or password was accepted\n"
        f"  -> try `ssh -p 22 root@{NET}.12`; give a key with -i FILE or `key:` in the inventory. If the key "
        "is right, `journalctl -t sshd -t sshd-session` there names the cause, such as `AllowUsers`, "
        "`DenyUsers`, `PermitRootLogin`, a locked account or a missing shell",
    )


@pytest.mark.long
def test_deploy_reports_missing_ssh_key_file(untouched):
    inventory = untouched.wanted()
    inventory["ssh"]["key"] = "/nowhere/id"
    assert_refused(
        untouched,
        "deploy-overlay",
        "-H",
        "host1",
        inventory=untouched.write("i.yml", inventory),
        status=3,
        said="host1: ssh key /nowhere/id: no such file\n  -> check `key:` or -i",
    )


@pytest.fixture(scope="module")
def other_key(bed):
    path = bed.folder / "other"
    bed.machine("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(path))
    return path


@pytest.fixture
def fingerprints(bed):
    """ED25519 SHA256:… of each host, as OpenSSH says it."""
    found = {}
    for host in bed.hosts:
        line = bed.do(host.name, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub")
        found[host.name] = f"ED25519 {line.split()[1]}"
    return found


def test_unknown_host_key_is_refused_until_accepted(untouched, tmp_path, fingerprints):
    known = tmp_path / "known_hosts"
    known.write_text("".join(untouched.lab.known_hosts.read_text().splitlines(keepends=True)[:2]))
    inventory = untouched.wanted()
    inventory["ssh"]["known_hosts"] = str(known)
    path = untouched.write("i.yml", inventory)
    before = known.read_text()
    assert_refused(
        untouched,
        "deploy-overlay",
        inventory=path,
        status=3,
        said=f"host3: unknown host key of {NET}.13: {fingerprints['host3']}\n"
        "  -> compare it with `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` on the host, "
        "then accept it with --accept-new-host-keys",
    )
    assert known.read_text() == before
    untouched.fab("status", "--accept-new-host-keys", inventory=path).ok()
    key = untouched.hosts[2].public_key
    assert known.read_text() == f"{before}{NET}.13 {key}\n"
    untouched.fab("status", inventory=path).ok()


@pytest.mark.long
def test_accepted_host_key_is_written_to_default_known_hosts(untouched, tmp_path):
    """Without known_hosts in the inventory it is ~/.ssh/known_hosts, which is made if need be."""
    inventory = untouched.wanted()
    del inventory["ssh"]["known_hosts"]
    path = untouched.write("i.yml", inventory)
    home = {"HOME": str(tmp_path)}
    ran = untouched.fab("status", "-H", "host1", inventory=path, environment=home)
    assert (ran.status, ran.said.split(":")[:3]) == (
        3,
        ["overweave", " host1", f" unknown host key of {NET}.11"],
    )
    assert not (tmp_path / ".ssh").exists()
    untouched.fab("status", "--accept-new-host-keys", inventory=path, environment=home).ok()
    written = sorted((tmp_path / ".ssh/known_hosts").read_text().splitlines())
    assert written == [f"{host.address} {host.public_key}" for host in untouched.hosts]
    assert (tmp_path / ".ssh").stat().st_mode & 0o777 == 0o700
    untouched.fab("status", inventory=path, environment=home).ok()


def test_changed_host_key_is_refused_even_with_accept_new(untouched, tmp_path, fingerprints, other_key):
    known = tmp_path / "known_hosts"
    first, *rest = untouched.lab.known_hosts.read_text().splitlines(keepends=True)
    foreign_key = " ".join(other_key.with_suffix(".pub").read_text().split()[:2])
    known.write_text(f"{first.split()[0]} {foreign_key}\n{''.join(rest)}")
    wrong = untouched.machine("ssh-keygen", "-lf", str(other_key)).split()[1]
    inventory = untouched.wanted()
    inventory["ssh"]["known_hosts"] = str(known)
    for option in ((), ("--accept-new-host-keys",)):
        assert_refused(
            untouched,
            "deploy-overlay",
            *option,
            inventory=untouched.write("i.yml", inventory),
            status=3,
            said=f"host1: the host key of {NET}.11 has CHANGED: it is {fingerprints['host1']}, "
            f"known was ED25519 {wrong}\n"
            "  -> either somebody listens in, or the host was reinstalled; if you are sure: "
            f"`ssh-keygen -f {known} -R {NET}.11`, then --accept-new-host-keys",
        )


@pytest.mark.parametrize("user", ["nosudo", *mark_long("pwops")])
def test_deploy_reports_user_without_passwordless_sudo(untouched, user):
    assert_refused(
        untouched,
        "deploy-overlay",
        "-H",
        f"{user}@host1,host2",
        status=3,
        said=f"host1: sudo asks user {user} for a password, or does not know the user\n"
        "  -> add --prompt-for-sudo-password; without a terminal, set FABRIC_SUDO_PASSWORD in the "
        f"environment; or give {user} NOPASSWD in /etc/sudoers.d",
    )


@pytest.fixture
def without_docker(clean):
    clean.do("host2", "systemctl stop docker.socket docker; mv /usr/sbin/dockerd /usr/sbin/dockerd.away")
    back = "mv /usr/sbin/dockerd.away /usr/sbin/dockerd; systemctl start docker"
    clean.undo.append(lambda: clean.do("host2", back))


def test_deploy_and_plan_refuse_host_without_docker(clean, without_docker):
    for task in ("deploy-overlay", "plan-overlay"):
        assert_refused(
            clean,
            task,
            status=4,
            said="host2: Docker is not installed: there is no dockerd\n"
            "  -> install it, or let `overweave deploy-overlay` or `overweave add-host` do that: add "
            "--install-docker",
        )
    assert "host2  no Docker" in clean.fab("status").ok().out


@pytest.mark.long
def test_consul_backend_refuses_engine_in_swarm_mode(clean):
    clean.do("host2", f"docker swarm init --advertise-addr {NET}.12")
    clean.undo.append(
        lambda: clean.do("host2", "docker swarm leave --force; docker network rm docker_gwbridge")
    )
    # The swarm makes its own networks a moment later.
    for name in ("ingress", "docker_gwbridge"):
        wait_for(lambda name=name: name in clean.do("host2", "docker network ls"), 20, name)
    before = clean.state()
    assert_refused(
        clean,
        "deploy-overlay",
        "--backend",
        "consul",
        status=4,
        said="host2: the engine is in swarm mode, which forbids a cluster store\n  -> use it: `--backend "
        "swarm`; or, if nobody needs that swarm, `docker swarm leave --force` there. It is a manager: the "
        "last one takes all services, networks, secrets and configs with it",
    )
    assert clean.state() == before


FREE_SUBNET_HINT = (
    "\n  -> take one that is free on all hosts: `--subnet 10.255.0.0/16`, "
    "or `network: subnet:` in the inventory"
)


def test_deploy_refuses_subnet_overlapping_host_route(untouched):
    said = f"the subnet 10.98.0.0/16 overlaps the route to {NET}.0/24 on eth0" + FREE_SUBNET_HINT
    assert_refused(
        untouched,
        "deploy-overlay",
        "--subnet",
        "10.98.0.0/16",
        status=4,
        said="\n".join(f"host{n}: {said}" for n in (1, 2, 3)),
    )


@pytest.mark.long
def test_deploy_refuses_archive_without_named_image(untouched):
    archives = untouched.wanted()["images"]["archives"]
    inventory = untouched.wanted()
    inventory["images"]["probe"] = "busybox:9"
    inventory["images"]["archives"]["busybox:9"] = archives["busybox:1.30.1"]
    assert_refused(
        untouched,
        "deploy-overlay",
        inventory=untouched.write("i.yml", inventory),
        status=2,
        said=f"image archive {archives['busybox:1.30.1']} does not contain busybox:9\n"
        "  -> create it with `docker save -o busybox.tar busybox:9`",
    )


@pytest.mark.long
def test_deploy_refuses_corrupt_image_archive(bare, tmp_path):
    before = bare.state()
    (tmp_path / "broken.tar").write_text("this is no tar")
    inventory = bare.wanted()
    inventory["images"]["archives"]["busybox:1.30.1"] = str(tmp_path / "broken.tar")
    ran = bare.deploy(inventory=bare.write("i.yml", inventory))
    assert (ran.status, ran.out) == (2, "")
    assert f"image archive {tmp_path}/broken.tar: " in ran.said
    assert bare.state() == before


@pytest.mark.long
def test_deploy_refuses_cluster_store_in_daemon_json(untouched):
    text = '{\\"cluster-store\\": \\"etcd://10.0.0.1:2379\\"}'
    untouched.do("host2", f'echo "{text}" > /etc/docker/daemon.json')
    untouched.undo.append(lambda: untouched.do("host2", "rm /etc/docker/daemon.json"))
    assert_refused(
        untouched,
        "deploy-overlay",
        status=4,
        said="host2: cluster-store is set in /etc/docker/daemon.json: Overweave gives it as a flag, and with "
        "both the engine does not start\n  -> remove cluster-store from /etc/docker/daemon.json",
    )


@pytest.mark.long
def test_deploy_refuses_dockerd_cluster_store_flags_set_by_the_user(untouched):
    untouched.do(
        "host1",
        "cp -p /etc/default/docker /root/docker\n"
        "echo 'DOCKER_OPTS=\"--cluster-store=etcd://10.0.0.1:2379\"' >> /etc/default/docker",
    )
    untouched.undo.append(lambda: untouched.do("host1", "mv /root/docker /etc/default/docker"))
    assert_refused(
        untouched,
        "deploy-overlay",
        status=4,
        said="host1: docker.service or its environment file sets --cluster- flags that Overweave did not "
        "write\n  -> remove them: see `systemctl cat docker` and /etc/default/docker",
    )


@pytest.mark.long
def test_deploy_refuses_later_drop_in_overriding_exec_start(untouched):
    later = f"{DROP_IN.rpartition('/')[0]}/zzz-mine.conf"
    untouched.do(
        "host1",
        f"mkdir -p $(dirname {later})\n"
        f"printf '[Service]\\nExecStart=\\nExecStart=/usr/sbin/dockerd -H fd://\\n' > {later}\n"
        "systemctl daemon-reload",
    )
    untouched.undo.append(lambda: untouched.do("host1", f"rm -r $(dirname {later}); systemctl daemon-reload"))
    assert_refused(
        untouched,
        "deploy-overlay",
        status=4,
        said=f"host1: {later} sets ExecStart, and overrides Overweave's drop-in\n"
        "  -> give it a name that sorts before zz-overweave.conf",
    )


@pytest.mark.long
def test_deploy_refuses_foreign_container_named_consul(clean):
    clean.do("host1", "docker create --name consul busybox:1.30.1")
    clean.undo.append(lambda: clean.do("host1", "docker rm consul"))
    before = clean.state()
    assert_refused(
        clean,
        "deploy-overlay",
        status=4,
        said="host1: a container named consul exists that Overweave did not make\n"
        "  -> rename it with `docker rename consul other`, or choose another store host",
    )
    assert clean.state() == before


def test_deploy_reports_all_preflight_errors_at_once(untouched):
    untouched.do("host2", "echo '[]' > /etc/docker/daemon.json; hostname host3")
    untouched.undo.append(lambda: untouched.do("host2", "rm /etc/docker/daemon.json; hostname host2"))
    inventory = untouched.wanted()
    inventory["hosts"]["host1"]["advertise"] = "eth1"
    assert_refused(
        untouched,
        "deploy-overlay",
        inventory=untouched.write("i.yml", inventory),
        status=4,
        said="host2 and host3 both have the host name 'host3': engines tell each other apart by host name\n"
        "  -> give each its own name: `hostnamectl set-hostname NAME` (docker/classicswarm#1573)\n"
        "host2: /etc/docker/daemon.json is not a JSON object\n"
        "  -> correct the file before the engine restarts: it would not start\n"
        "host1: there is no interface eth1\n"
        "  -> it has: eth0",
    )


@pytest.mark.long
def test_subnet_change_is_refused_until_network_replacement_is_confirmed(deployed):
    before = deployed.state()
    network = "network overweave exists with other attributes: subnets 10.211.0.0/16, wanted 10.212.0.0/16"
    hint = (
        "\n  -> ask for it as it is, choose another name with --network, or replace it with --replace-network"
    )
    assert_refused(
        deployed,
        "deploy-overlay",
        "--subnet",
        "10.212.0.0/16",
        status=4,
        said="\n".join(f"host{n}: {network}{hint}" for n in (1, 2, 3)),
    )
    assert deployed.state() == before
    unasked = deployed.fab("runbook.change-network", "--subnet", "10.212.0.0/16")
    assert (unasked.status, unasked.said) == (
        2,
        "overweave: Network overweave is removed and made again with 10.212.0.0/16. Nobody is there to ask.\n"
        "  -> add --yes to go on without asking\n"
        "stopped at step 1 of 2, change: the later steps were not run\n"
        "  -> fix the cause, then run the same command again",
    )
    assert deployed.state() == before
    ran = deployed.fab("runbook.change-network", "--subnet", "10.212.0.0/16", "--yes")
    assert ran.status == 0, ran
    assert "6 of 6 directed pairs green on overweave" in ran.out
    assert deployed.do(
        "host3", "docker network inspect -f '{{(index .IPAM.Config 0).Subnet}}' overweave"
    ) == ("10.212.0.0/16\n")
    swarms.run_idle_container(deployed, "host2", "web", "--network overweave --restart always")
    deployed.undo.append(lambda: deployed.do("host2", "docker rm -f web"))
    drill.restart_and_reboot(deployed, "host2")


@pytest.mark.long
def test_failed_network_replacement_restores_original_network(deployed):
    option = "com.docker.network.driver.overlay.vxlanid_list"
    wanted = deployed.wanted() | {"network": {"options": {option: "none"}}}
    before = deployed.state()
    ran = deployed.fab(
        "deploy-overlay", "--replace-network", "--yes", inventory=deployed.write("i.yml", wanted)
    )
    assert ran.status == 5, ran
    assert 'host1: creating network overweave: invalid vxlan id value "none" passed\n' in ran.said
    assert (
        "\n  changes rolled back on host1, host2, host3\n  network overweave is as it was before" in ran.said
    )
    assert diff_persistent_state(before, deployed.state()) == []
    assert ALL_PAIRS_GREEN in deployed.fab("validate-overlay").ok().out


def test_replace_network_refuses_network_in_use(deployed):
    deployed.do(
        "host2", "docker run -d --name used --stop-signal KILL --network overweave busybox:1.30.1 sleep 1000"
    )
    deployed.undo.append(lambda: deployed.do("host2", "docker rm -f used"))
    before = deployed.state()
    ran = deployed.deploy("--mtu", "1400", "--replace-network")
    assert (ran.status, ran.said) == (
        4,
        "overweave: host2: network overweave can't be replaced: containers are on the overlay here: used\n"
        "  -> take them off it with `docker network disconnect overweave used` there, or remove them",
    )
    assert deployed.state() == before
    deployed.mend()
    assert deployed.deploy().out == NOTHING_TO_DO
