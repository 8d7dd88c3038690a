"""One service runs one image on all its hosts, whoever is logged in and whichever store a host has."""

from __future__ import annotations

import json
import re

import pytest
from tests.lab.marks import CURRENT
from tests.lab.private_registry import PASSWORD, USER, Registry
from tests.lab.projects import OTHER_COMPOSE, Project, create_project_bed, use_containerd_store

pytestmark = pytest.mark.lab

IDLE = "x-idle: &idle {command: sleep 1d, stop_signal: KILL}\n"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    """The second host has the containerd store."""
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("images")) as bed:
        use_containerd_store(bed, "host2")
        yield bed


@pytest.fixture(scope="module")
def registry(hosts):
    return Registry(hosts).start()


def read_versions(project, *numbers):
    return [project.on(n, "docker compose exec -T api cat /app/version").strip() for n in numbers]


START_COUNTER = """\
iptables -t mangle -N count; iptables -t mangle -A PREROUTING -i eth0 -j count
for p in tcp udp; do iptables -t mangle -A count -p $p -m multiport --ports 2377,7946 -j RETURN; done
iptables -t mangle -A count"""
"""It counts all that arrives, except the swarm's Raft and gossip: those grow with the time of a run.
`scripts/bench up --only layer` counts them, too."""
END_COUNTER = """\
iptables -t mangle -vxnL count | awk 'END {print $2}'
iptables -t mangle -D PREROUTING -i eth0 -j count; iptables -t mangle -F count; iptables -t mangle -X count"""


@pytest.mark.parametrize(("builder", "others"), [(1, (2, 3)), (2, (1,))], ids=["overlay2", "containerd"])
def test_change_of_one_line_sends_only_its_layer_to_the_other_hosts(hosts, builder, others):
    # The check at the end of a run would also probe the projects of other tests.
    for name in hosts.do("host1", "ls /srv/overweave 2> /dev/null || :").split():
        Project(hosts, name).fab("down", "--yes").ok()
    big = Project(hosts, f"big{builder}")
    dockerfile = "FROM IMAGE\nRUN head -c 200m /dev/urandom > /ballast\nCOPY version /app/\n"
    big.write(
        {
            "compose.yaml": IDLE + "services: {api: {<<: *idle, build: .}}",
            "Dockerfile": dockerfile.replace("200m", "200000000"),
            "version": "1",
        }
    )
    big.up(*big.place(api=builder)).ok()
    big.up(*big.place(api="".join(map(str, (builder, *others))))).ok()

    big.write({"version": "2"})
    for number in others:
        big.on(number, START_COUNTER)
    big.up().ok()
    received = [int(big.on(number, END_COUNTER)) for number in others]
    print("bytes that the whole run has sent to the other hosts:", received)
    assert 0 < min(received) <= max(received) < 1 << 20
    assert {*read_versions(big, builder, *others)} == {"2"}
    assert not json.loads(big.up("--json").ok().out)["changed"]


def test_new_host_gets_the_image_that_runs_and_pull_gives_all_the_same(hosts, registry):
    shop, image = Project(hosts, "shop"), f"{registry.name}/api"
    shop.write({"compose.yaml": IDLE + f"services: {{api: {{<<: *idle, image: '{image}'}}}}"})
    shop.on(1, registry.login)
    registry.publish(1, "api")
    shop.up(*shop.place(api=1)).ok()
    registry.publish(2, "api")
    shop.on(3, f"docker pull -q {image}")

    # The second host has no login, and the third has the newer image under that name.
    with shop.expect_restarts("api@2", "api@3"):
        shop.up(*shop.place(api=123)).ok()
    assert read_versions(shop, 1, 2, 3) == ["1"] * 3
    assert shop.on(3, f"docker run --rm {image} cat /app/version") == "2\n"
    assert not json.loads(shop.up("--json").ok().out)["changed"]
    assert "DIFFERS" not in shop.fab("ps").ok().out

    shop.on(1, f"docker pull -q {image}; docker compose up -d")
    assert shop.fab("ps").ok().out.count("DIFFERS") == 3
    assert "service api of project shop runs different images" in shop.fab("check").out
    with shop.expect_restarts("api@2", "api@3"):
        shop.up().ok()
    assert read_versions(shop, 1, 2, 3) == ["2"] * 3

    registry.publish(3, "api")
    shop.up("--pull").ok()
    assert read_versions(shop, 1, 2, 3) == ["3"] * 3
    assert not [row for row in json.loads(shop.fab("ps", "--json").out)["containers"] if row["differs"]]


def test_policy_with_an_age_pulls_only_after_it(hosts, registry):
    news = Project(hosts, "news")
    news.on(1, registry.login)
    for version, policy, expected in ((1, "daily", "1"), (2, "daily", "1"), (2, "every_1s", "2")):
        registry.publish(version, "news")
        service = f"{{<<: *idle, image: '{registry.name}/news', pull_policy: {policy}}}"
        news.write({"compose.yaml": IDLE + f"services: {{api: {service}}}"})
        news.up(*news.place(api=12)).ok()
        assert read_versions(news, 1, 2) == [expected] * 2


HELPER = f"""\
#!/bin/sh
[ "$1" = get ] || exec echo {{}}
touch ~/helper-cache && printf '{{"Username": "{USER}", "Secret": "%s"}}' "$(cat ~/password)"
"""


def test_logins_of_root_and_of_the_ssh_user_both_work(hosts, registry):
    app, name = Project(hosts, "logins", "ops"), registry.name
    registry.publish(1, "pulled", "base", "of-root")
    files = {
        "compose.yaml": IDLE + "services: {api: {<<: *idle, build: .}}",
        "Dockerfile": f"FROM {name}/base\n",
    }
    app.write(files)
    (app.folder / "Dockerfile").chmod(0o600)
    app.on(1, f"docker logout {name}")
    assert "docker login" in app.up().said

    config = json.dumps({"credHelpers": {name: "home"}})
    app.on(
        1,
        f"cd ~ops; mkdir -p .docker bin; echo '{config}' > .docker/config.json; echo {PASSWORD} > password; "
        f"cat > bin/docker-credential-home <<'END'\n{HELPER}END\nchmod +x bin/*; chown -R ops: .",
    )
    services = f"services: {{api: {{<<: *idle, build: .}}, web: {{<<: *idle, image: '{name}/pulled'}}}}"
    app.write({"compose.yaml": IDLE + services})
    app.up().ok()
    assert app.on(1, "ls ~ops/helper-cache; find ~ops ! -user ops") == "/home/ops/helper-cache\n"

    other = json.dumps({"auths": {"other.example": {"auth": "YTpi"}}})
    app.on(1, f"echo '{other}' > ~ops/.docker/config.json; {registry.login}")
    app.write({"compose.yaml": IDLE + services.replace("pulled", "of-root")})
    app.up().ok()


OBSTACLES = """\
services:
  web: {<<: *idle, image: IMAGE, ports: ["${WEB:-8081}:80"]}
  admin: {<<: *idle, image: IMAGE, ports: ["127.0.0.1:${ADMIN:-8082}:80"], depends_on: [web], MORE}
"""


def test_what_would_fail_is_refused_before_the_first_change(hosts):
    site = Project(hosts, "site")

    def write(more="", top=""):
        site.write({"compose.yaml": IDLE + OBSTACLES.replace("MORE", more) + top})

    write()
    site.up().ok()
    site.on(
        1, f"docker run -d --name other -p 8083:80 {hosts.image} sleep 1d; busybox httpd -p 127.0.0.1:8084"
    )
    with site.expect_restarts():
        for port, holder in (("8083", "the container other"), ("8084", r"the program busybox \(pid \d+\)")):
            said = site.up("--dry-run", environment={"WEB": port}).said
            assert re.search(f"service web can't get the port {port}/tcp here: {holder} has it", said), said
        for more, top, message in (
            ("container_name: other", "", "can't get the name other"),
            ("secrets: [s]", "secrets: {s: {file: /etc/absent}}", "needs /etc/absent, which the host lacks"),
            ("volumes: ['v:/v']", "volumes: {v: {external: true}}", "needs the external volume v"),
            (
                "networks: {edge: {ipv4_address: 192.0.2.7}}",
                "networks: {edge: {external: true}}",
                "external network edge of admin is missing",
            ),
            ("build: {context: ., ssh: [default]}, pull_policy: never", "", "wants your ssh agent"),
        ):
            write(more, top)
            site.write({"Dockerfile": "FROM IMAGE\n"})
            assert message in site.up(environment={"WEB": "8085"}).said
    write()
    with site.expect_restarts("web@1", "admin@1"):
        site.up(environment={"WEB": "8082", "ADMIN": "8081"}).ok()

    write(
        "extra_hosts: ['host.docker.internal:host-gateway'], environment: ['URL=host.docker.internal:8081']"
    )
    with site.expect_restarts():
        assert "admin calls web through port 8081 of its host" in site.up(*site.place(admin=2)).said


@pytest.mark.skipif(not OTHER_COMPOSE, reason="it needs Compose 5")
def test_build_that_needs_buildx_is_refused_before_the_first_change(hosts):
    modern = Project(hosts, "modern")
    modern.write(
        {
            "compose.yaml": IDLE + "services: {api: {<<: *idle, build: .}}",
            "Dockerfile": "FROM IMAGE\nCOPY --chmod=700 . /app\n",
        }
    )
    modern.on(3, "rm -f /usr/libexec/docker/cli-plugins/docker-buildx")
    assert "needs for `COPY --chmod` of api" in modern.up(*modern.place(api=3)).said
    assert "it has no buildx" in modern.fab("preflight").out
    assert "install buildx" in modern.up(*modern.place(api=3), "--install-docker", "--dry-run").ok().out
    modern.write({"Dockerfile": "FROM IMAGE\nCOPY . /app\n"})
    modern.up(*modern.place(api=3)).ok()
