"""The store requires a token, its gossip requires the key, and neither secret leaks."""

from __future__ import annotations

import json
import re

import pytest
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.wire import capture_traffic

from overweave.backends.cluster_store import certificates
from overweave.backends.cluster_store.facts.credentials import CA_FILE, ENGINE_ENV_FILE, OPERATOR_TOKEN_FILE
from overweave.backends.cluster_store.stores.consul import SECRETS, TLS
from overweave.core.model import SPEC_LABEL
from overweave.lab.waiting import wait_for
from overweave.remote.facts.docker.docker_unit import DROP_IN
from overweave.remote.facts.installed.boot_unit import GOSSIP_SCRIPT

pytestmark = pytest.mark.lab

HOSTS = ("host1", "host2", "host3")
LIST_KEYS_PATH = "/v1/kv/docker/?keys"
SECRET_FILES = f"{SECRETS} {ENGINE_ENV_FILE} {OPERATOR_TOKEN_FILE} {TLS} {CA_FILE}"
ENGINE_SECRET_FILES = f"{ENGINE_ENV_FILE} {TLS}"
FIND_SECRETS_SCRIPT = rf"""
umask 077
{{
  grep -hoE '[0-9a-f-]{{36}}|"[A-Za-z0-9+/]{{43}}="' {SECRET_FILES}
  sed -n '/BEGIN PRIVATE KEY/{{n;p;n;p}}' {SECRET_FILES}
}} | tr -d '"' | sort -u > /run/patterns
found() {{ ! grep -qaF -f /run/patterns || echo "$1"; }}
{{ cat /proc/[0-9]*/cmdline || true; }} 2> /dev/null | found "the commands of processes"
docker ps -aq | xargs -r docker inspect | found "docker inspect"
docker info | found "docker info"
docker logs consul 2>&1 | found "the logs of the store"
journalctl --no-pager -o verbose 2> /dev/null | found "the journal"
systemctl show docker overweave-boot | found "systemctl show"
places="/etc /var/lib/overweave /var/log /tmp /run/docker /run/systemd"
grep -rlaF -f /run/patterns $places 2> /dev/null || true
rm /run/patterns
"""


CLIENT_CERT_OPTIONS = f"--cacert {TLS} --cert {TLS} --key {TLS}"


def fetch_http_status(
    bed, name, method, path, *, address="", data="", token="", tls_options=CLIENT_CERT_OPTIONS
):
    """Call a Consul agent from a host, and return the HTTP status, or "000" if there is no answer.

    The host's own agent is called by HTTP, and the one at ``address`` by HTTPS.
    """
    header = f'-H "X-Consul-Token: {token}"' if token else ""
    curl = f"curl -s -o /dev/null -w '%{{http_code}}' -X {method} {header} --data '{data}'"
    url = f"{tls_options} https://{address}:8501" if address else "http://127.0.0.1:8500"
    return bed.do(name, f"{curl} {url}'{path}' || true").strip()


@pytest.mark.parametrize("at", ["its own host", "another host"])
def test_store_denies_reads_writes_and_registration_without_token(deployed, at):
    host, where = ("host1", "") if at == "its own host" else ("host2", deployed.lab.host("host1").address)
    before = deployed.do("host1", "docker network ls -q --no-trunc")
    network = f"/v1/kv/docker/network/v1.0/network/{'0' * 64}/"
    # What may not be read is said not to be there.
    assert fetch_http_status(deployed, host, "GET", "/v1/kv/docker/?recurse", address=where) == "404"
    service = json.dumps({"Node": "x", "Address": "10.0.0.9", "Service": {"Service": "x"}})
    for method, path, data in (
        ("PUT", network, "{}"),
        ("DELETE", "/v1/kv/docker/?recurse", ""),
        ("PUT", "/v1/agent/service/register", '{"Name": "x"}'),
        ("PUT", "/v1/catalog/register", service),
        ("PUT", "/v1/session/create", "{}"),
        ("GET", "/v1/agent/self", ""),
        ("PUT", "/v1/agent/leave", ""),
        ("GET", "/v1/snapshot", ""),
    ):
        assert fetch_http_status(deployed, host, method, path, address=where, data=data) == "403", path
    # Of a refusal that it has from its servers, an agent says now and then that it is an error.
    assert fetch_http_status(deployed, host, "GET", "/v1/operator/keyring", address=where) in ("403", "500")
    assert deployed.do("host1", "docker network ls -q --no-trunc") == before


def test_remote_store_access_requires_https_and_client_certificate(deployed):
    address = deployed.lab.host("host1").address
    assert fetch_http_status(deployed, "host2", "GET", "/v1/status/leader", address=address) == "200"
    for tls_options in ("-k", f"--cacert {TLS}"):
        assert (
            fetch_http_status(
                deployed, "host2", "GET", "/v1/status/leader", address=address, tls_options=tls_options
            )
            == "000"
        )
    plain = f"curl -s -o /dev/null -w '%{{http_code}}' http://{address}:8500/v1/status/leader || true"
    assert deployed.do("host2", plain) == "000"


def test_captured_traffic_contains_no_token_or_store_data(deployed):
    """The capture covers an engine restart, and the creation and removal of a network and of containers."""
    image = deployed.wanted()["images"]["probe"]
    secrets = set(re.findall(r"[0-9a-f-]{36}", deployed.do("host1", f"cat {SECRETS} {ENGINE_ENV_FILE}")))
    assert len(secrets) == 3
    with capture_traffic(deployed, HOSTS) as wire:
        deployed.do("host2", "systemctl reset-failed docker docker.socket; systemctl restart docker")
        registered = f"docker run --rm --network overweave {image} true"
        wait_for(lambda: deployed.lab.host("host2").run(("sh", "-c", registered)).ok, 30, "its engine")
        deployed.do("host2", "docker network create -d overlay --subnet 10.77.0.0/16 other")
        deployed.do("host3", "docker network rm other")
        assert (
            fetch_http_status(
                deployed, "host3", "GET", "/v1/kv/seen", address=deployed.lab.host("host1").address
            )
            == "403"
        )
    port = (8501).to_bytes(2, "big")
    assert wire.frames.count(port) > 100
    assert not [
        text for text in ("docker/network", "docker/nodes", "X-Consul", "/v1/", "seen") if wire.has(text)
    ]
    assert not [secret for secret in secrets if wire.has(secret)]


def test_containers_cannot_read_store(deployed):
    image = deployed.wanted()["images"]["probe"]
    for network in ("bridge", "overweave", "host"):
        address = "127.0.0.1" if network == "host" else deployed.lab.host("host1").address
        url = f"http://{address}:8500/v1/kv/docker/?recurse"
        output = deployed.do(
            "host1", f"docker run --rm --network {network} {image} wget -O - {url} 2>&1 || true"
        )
        assert "docker/network" not in output
        assert "404 Not Found" in output or "can't connect" in output, output


def test_engine_token_grants_access_only_to_docker_keys(deployed):
    token = deployed.do("host2", f"sed -n 's/^CONSUL_HTTP_TOKEN=//p' {ENGINE_ENV_FILE}").strip()
    assert fetch_http_status(deployed, "host1", "GET", "/v1/kv/docker/?keys", token=token) == "200"
    for method, path in (("PUT", "/v1/kv/other"), ("GET", "/v1/acl/tokens"), ("GET", "/v1/snapshot")):
        assert fetch_http_status(deployed, "host1", method, path, token=token) == "403", path


def test_store_gossip_rejects_peer_without_key(deployed):
    """The store ignores a push/pull request that the engines' unencrypted gossip answers."""
    address = deployed.lab.host("host1").address
    for port, status in ((7946, "0"), (8301, "2")):
        command = f"OVERWEAVE_GOSSIP_PORT={port} python3 {GOSSIP_SCRIPT} merge '' '' {address} < /dev/null"
        assert (
            deployed.do("host1", f"{command}; echo $?" if status == "0" else f"{command} || echo $?").strip()
            == status
        )


@pytest.mark.long
def test_gossip_key_rotation_needs_no_restart(deployed):
    key = f"grep encrypt {SECRETS}"
    started = "docker inspect -f '{{.State.StartedAt}}' consul; systemctl show -p MainPID docker"
    before, running = deployed.do("host1", key), deployed.do("host1", started)
    out = deployed.fab("rotate-gossip-key").ok().out
    assert out == "the gossip key is replaced on all agents of the store\n"
    assert deployed.do("host1", key) != before
    assert deployed.do("host1", started) == running
    kept = deployed.do("host1", "docker exec consul cat /consul/data/serf/local.keyring")
    assert json.loads(kept) == [
        json.loads("{" + deployed.do("host1", key).strip().rstrip(",") + "}")["encrypt"]
    ]
    assert deployed.deploy().ok().out == NOTHING_TO_DO


def test_secrets_appear_only_in_root_only_files(deployed):
    plan = deployed.folder / "plan.json"
    deployed.fab("plan-overlay", "--json", str(plan))
    secrets, keys = set(), set()
    for name in HOSTS:
        files = SECRET_FILES if name == "host1" else ENGINE_SECRET_FILES
        assert deployed.do(name, f"stat -c '%a %u %n' {files}").splitlines() == [
            f"600 0 {path}" for path in files.split()
        ]
        text = deployed.do(name, f"cat {files}")
        secrets |= {*re.findall(r'[0-9a-f-]{36}|(?<=")[A-Za-z0-9+/]{43}=(?=")', text)}
        keys |= {*re.findall(r"BEGIN PRIVATE KEY-----\n(.*)\n", text)}
        assert sorted(
            deployed.do(name, FIND_SECRETS_SCRIPT.replace(SECRET_FILES, files)).split("\n")
        ) == sorted(["", *files.split()])
    assert (len(secrets), len(keys)) == (4, 4)
    local_files = [plan, *(path for path in deployed.home.rglob("*") if path.is_file())]
    assert any("runs" in path.parts for path in local_files)
    for path in local_files:
        text = path.read_bytes().decode(errors="replace")
        assert not any(secret in text for secret in secrets | keys), path


START_OPEN_STORE_SCRIPT = """
cd /etc/overweave
printf %s '{config}' > consul.json
docker rm -f consul
rm consul-secrets.json operator.token authority.pem tls.pem
docker run -d --name consul --network host --restart always --label {label}=open --user 0:0 \\
  --entrypoint consul -v overweave-consul:/consul/data -v /etc/overweave:/etc/overweave:ro {image} \\
  agent -config-file=/etc/overweave/consul.json
"""
REMOVE_ENGINE_TOKEN_SCRIPT = f"""
rm -f {ENGINE_ENV_FILE} {TLS}
sed -i -e /^EnvironmentFile/d -e 's/ --cluster-store-opt=kv[^ ]*//g' -e s/:8501/:8500/ {DROP_IN}
systemctl daemon-reload
systemctl restart docker
"""


@pytest.mark.long
def test_deploy_adds_authentication_to_unprotected_consul_and_keeps_user_containers(deployed):
    """The store starts out as the version without tokens left it."""
    images = deployed.wanted()
    network = "docker network inspect -f '{{.Id}}' overweave"
    before = deployed.do("host1", network)
    config = json.loads(deployed.do("host1", "cat /etc/overweave/consul.json"))
    config = {
        key: value for key, value in config.items() if not re.match("acl|addresses|verify_|.*_file", key)
    }
    config |= {"client_addr": "0.0.0.0", "ports": {"http": 8500, "serf_wan": -1}}
    script = START_OPEN_STORE_SCRIPT.format(
        config=json.dumps(config), image=images["store"]["image"], label=SPEC_LABEL
    )
    deployed.do("host1", script)
    for name in HOSTS:
        deployed.do(name, REMOVE_ENGINE_TOKEN_SCRIPT)
    assert deployed.do(
        "host2", f"curl -sf 'http://{deployed.lab.host('host1').address}:8500{LIST_KEYS_PATH}'"
    )
    probe = images["images"]["probe"]
    run = f"docker run -d --name app --restart always --network overweave {probe} sleep 9999"
    deployed.undo.append(lambda: deployed.do("host2", "docker rm -f app"))
    wait_for(lambda: deployed.lab.host("host2").run(("sh", "-c", run)).ok, 60, "a container to run")
    out = deployed.deploy().ok().out
    assert "6 of 6 directed pairs green" in out
    assert "CONSUL" not in out
    assert deployed.do("host1", network) == before
    assert deployed.do("host2", "docker inspect -f '{{.State.Running}}' app") == "true\n"
    assert (
        fetch_http_status(
            deployed, "host2", "GET", LIST_KEYS_PATH, address=deployed.lab.host("host1").address
        )
        == "404"
    )
    assert deployed.deploy().ok().out == NOTHING_TO_DO


@pytest.mark.long
def test_deploy_regenerates_lost_secret_files(deployed):
    network = "docker network inspect -f '{{.Id}}' overweave"
    before = deployed.do("host1", network)
    for name in HOSTS:
        deployed.do(name, f"rm -f {SECRET_FILES}")
    assert "6 of 6 directed pairs green" in deployed.deploy().ok().out
    assert deployed.do("host1", network) == before
    assert fetch_http_status(deployed, "host1", "GET", LIST_KEYS_PATH) == "404"
    assert deployed.deploy().ok().out == NOTHING_TO_DO


@pytest.mark.long
def test_deploy_restores_mode_600_on_secret_files(deployed):
    deployed.do("host3", f"chmod 644 {ENGINE_ENV_FILE} {TLS}")
    assert "users other than root can read it" in deployed.fab("plan-overlay").out
    deployed.deploy().ok()
    assert deployed.do("host3", f"stat -c %a {ENGINE_ENV_FILE} {TLS}") == "600\n600\n"


def read_certificates(bed):
    return {name: certificates.parse_certificate(bed.do(name, f"cat {TLS}")) for name in HOSTS}


@pytest.mark.long
def test_rotate_secrets_replaces_certificates_and_ca_and_keeps_containers(deployed):
    """With one server engines use HTTPS themselves, and restart: each once, and the server's host last."""
    image = deployed.wanted()["images"]["probe"]
    run = f"docker run -d --name used --restart always --network overweave {image} sleep 9999"
    deployed.do("host2", run)
    deployed.undo.append(lambda: deployed.do("host2", "docker rm -f used"))
    network = "docker network inspect -f '{{.Id}}' overweave"
    before, old, pids = deployed.do("host1", network), read_certificates(deployed), deployed.pids()
    key = deployed.do("host1", f"grep encrypt {SECRETS}")
    ran = deployed.fab("runbook.rotate-secrets", "--yes").ok()
    assert deployed.do("host1", f"grep encrypt {SECRETS}") != key
    assert "6 of 6 directed pairs green" in ran.out
    new = read_certificates(deployed)
    assert all(len(certificate.trusted) == 1 for certificate in new.values())
    assert {certificate.trusted for certificate in new.values()}.isdisjoint(
        {certificate.trusted for certificate in old.values()}
    )
    assert not {certificate.fingerprint for certificate in new.values()} & {
        certificate.fingerprint for certificate in old.values()
    }
    assert [now != then for now, then in zip(deployed.pids(), pids, strict=True)] == [True] * 3
    assert deployed.do("host1", network) == before
    assert deployed.do("host2", "docker inspect -f '{{.State.Running}}' used") == "true\n"
    assert deployed.deploy().ok().out == NOTHING_TO_DO
    state = deployed.fab("store-status").ok().out
    assert re.search(r"^certificates: the first ends on 20\d\d-\d\d-\d\d \(host1\)$", state, re.M), state
