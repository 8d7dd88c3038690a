"""What the hosts' program for projects relies on in Docker and Compose, for the kernel tier's fake and the
real ones."""

from __future__ import annotations

import io
import json
import shlex
import tarfile
from contextlib import closing
from pathlib import Path

import pytest
from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.project_fleet.hosts import Host
from tests.kernel.project_fleet.networks import Overlay, Routed
from tests.lab.marks import CURRENT, CURRENT_ID

from overweave.agent.model.comparison import compare_container
from overweave.agent.model.compose_insides import RECREATION
from overweave.agent.model.releases import make_release_tag
from overweave.agent.model.shapes import read_container, read_definition
from overweave.agent.project.base.state import get_label, get_name
from overweave.lab.waiting import wait_for

FOLDER = "/srv/pact"
UP = "docker compose up --no-build --pull=never"
IMAGE_SETTINGS = (
    """ENTRYPOINT ["sh", "-c", "[ \\"$CRASH\\" != 1 ] && exec \\"$@\\"", "sh"]""",
    'CMD ["sleep", "1d"]',
    "WORKDIR /data",
)
"""With these and `HEALTH_CHECK`, real containers do what the fake's only pretend."""
HEALTH_CHECK = "{test: '[ \"$$HEALTH\" != bad ]', interval: 100ms, retries: 1}"
OWN_LABEL = "--label=com.docker.compose.project=pact"
SUBNET, IP_RANGE = "10.231.0.0/24", "10.231.0.0/26"
CLEAN_UP = f"""\
for kind in container volume network; do
  [ $kind = container ] && all=-a force=-fv || all= force=
  docker $kind ls $all -qf label=com.docker.compose.project=pact | xargs -r docker $kind rm $force
done
rm -rf {FOLDER}
"""


class Docker:
    """A host with the project `pact`, and the images app and app-volume. ``get`` asks its engine's API."""

    def __init__(self, host, get):
        self.host, self.get = host, get

    def run(self, script, stdin=""):
        return self.host.run(("sh", "-ec", f"mkdir -p {FOLDER}; cd {FOLDER}; {script}"), stdin=stdin.encode())

    def do(self, script, stdin=""):
        ran = self.run(script, stdin)
        assert ran.ok, ran.output
        return ran.stdout

    def refuse(self, script):
        ran = self.run(script)
        assert ran.status == 1, ran.output
        return ran.stderr

    def write(self, more="", **services):
        """Write compose.yaml. Each service has the settings in YAML's flow style that it adds to `app`."""
        lines = (f"  {name}: {{<<: *app, {settings}}}\n" for name, settings in services.items())
        head = "x-app: &app {image: app, stop_signal: KILL}\nvolumes: {data: }\n"
        self.do("cat > compose.yaml", f"{head}{more}\nservices:\n{''.join(lines)}")

    def list_entries(self):
        entries = (e for e in self.get("/containers/json?all=1") if get_label(e, "project") == "pact")
        return dict(sorted((get_name(entry).removeprefix("pact-"), entry) for entry in entries))

    def list_field(self, field):
        return {name: entry[field] for name, entry in self.list_entries().items()}

    def inspect(self, name):
        return self.get(f"/containers/pact-{name}/json")

    def await_state(self, name, text):
        wait_for(lambda: text in self.list_field("Status")[name], 30, f"{name} to be {text}")
        return self.inspect(name)["State"]

    def list_mounts(self, name):
        mounts = self.list_entries()[name]["Mounts"]
        return {m["Destination"]: (m["Type"], m.get("Name") or m["Source"], m["RW"]) for m in mounts}

    def get_endpoint(self, name):
        """Return the address that a container has, and the one that it seems to ask for."""
        endpoint = self.list_entries()[name]["NetworkSettings"]["Networks"]["pact"]
        return endpoint["IPAddress"], (endpoint["IPAMConfig"] or {}).get("IPv4Address", "")

    def read_state_file(self, name):
        return json.loads(self.do(f"cat $(dirname {self.inspect(name)['HostnamePath']})/config.v2.json"))

    def pin(self, name, address):
        """Connect a stopped container anew, with an address and the alias `pinned`."""
        container = {"Container": self.inspect(name)["Id"]}
        settings = {"Aliases": ["pinned"], "IPAMConfig": {"IPv4Address": address, "IPv6Address": ""}}
        self.post("/networks/pact/disconnect", container)
        self.post("/networks/pact/connect", container | {"EndpointConfig": settings})

    def list_tags(self):
        return sorted(
            t.removesuffix(":latest") for e in self.get("/images/json") for t in e["RepoTags"] or ()
        )


class FakeDocker(Docker):
    def __init__(self, host):
        super().__init__(host, host.engine.answer)
        self.do("docker pull app; docker pull app-volume")
        self.post = host.engine.post

    def put(self, path, archive):
        try:
            self.host.engine.put(path, archive)
        except DockerError:
            return False
        return True

    def create_network(self, driver):
        network = Overlay("pact", SUBNET, IP_RANGE) if driver == "overlay" else Routed("pact", SUBNET)
        network.add_hosts([self.host])

    def has_containerd_store(self):
        return False

    def has_run_again(self, name, script):
        before = (container := self.host.engine.find_container(f"pact-{name}")).starts
        self.do(script)
        return container.starts > before


class RealDocker(Docker):
    def __init__(self, host, image, archive):
        super().__init__(host, self._ask_api)
        self.clean_up = CLEAN_UP
        if "app-volume" not in self.list_tags():
            if image not in self.list_tags():
                assert host.run(("docker", "load"), stdin=archive.read_bytes()).ok
            commit = shlex.join(("docker", "commit", *(f"--change={line}" for line in IMAGE_SETTINGS)))
            self.do(
                f"id=$(docker create {image} true); {commit} $id app; "
                f"{commit} '--change=VOLUME /data' $id app-volume; docker rm $id"
            )

    def has_containerd_store(self):
        return "containerd.snapshotter" in str(self.get("/info")["DriverStatus"])

    def _ask_api(self, path):
        ran = self.host.run(("curl", "-sf", "--unix-socket", "/run/docker.sock", f"http://docker{path}"))
        return json.loads(ran.stdout) if ran.ok else None

    def post(self, path, body):
        options = "-sS --fail-with-body -H 'Content-Type: application/json' -d @-"
        self.do(f"curl {options} --unix-socket /run/docker.sock http://docker{path}", json.dumps(body))

    def put(self, path, archive):
        options = (
            "-sf -X PUT -H Content-Type:application/x-tar --data-binary @- --unix-socket /run/docker.sock"
        )
        return self.host.run(("curl", *options.split(), f"http://docker{path}"), stdin=archive).ok

    def create_network(self, driver):
        if driver == "overlay" and self.get("/info")["Swarm"]["LocalNodeState"] == "inactive":
            self.do("docker swarm init --advertise-addr=127.0.0.1")
            self.clean_up += "docker swarm leave --force"
        options = f"--driver={driver} --attachable --subnet={SUBNET} --ip-range={IP_RANGE} {OWN_LABEL}"
        self.do(f"docker network create {options} pact")
        # A swarm allocates a network some time after it has created it.
        wait_for(lambda: self.get("/networks/pact")["IPAM"]["Config"], 30, "the network's pool")

    def has_run_again(self, name, script):
        before = self.inspect(name)["State"]["StartedAt"]
        self.do(script)
        return self.inspect(name)["State"]["StartedAt"] != before


@pytest.fixture(scope="module")
def lab_host(shared_hosts):
    """A host of the lab tests, in whatever state they have left it, and an image with its archive."""
    bed = shared_hosts.provide(CURRENT)
    yield bed.hosts[-1], bed.image, Path(bed.wanted()["images"]["archives"][bed.image])
    bed.hosts[-1].run(("docker", "rmi", "app", "app-volume", "apz:1"))


@pytest.fixture(
    params=[pytest.param("fake", marks=pytest.mark.kernel), pytest.param(CURRENT_ID, marks=pytest.mark.lab)]
)
def docker(request):
    if request.param == "fake":
        with closing(Host("a")) as host:
            yield FakeDocker(host)
    else:
        yield (real := RealDocker(*request.getfixturevalue("lab_host")))
        real.do(real.clean_up)


def test_scaling_adds_successors_beside_outdated_containers(docker):
    docker.write(web="deploy: {replicas: 2}")
    docker.do(f"{UP} --detach web")
    old = docker.list_field("Id")
    docker.write(web="deploy: {replicas: 2}, environment: [V=2]")
    docker.do(f"{UP} --no-start --no-recreate --scale=web=3 -- web")
    assert docker.list_field("State") == {"web-1": "running", "web-2": "running", "web-3": "created"}
    one, two, three = (get_label(entry, "config-hash") for entry in docker.list_entries().values())
    assert one == two != three
    assert docker.list_field("Created")["web-2"] <= docker.list_field("Created")["web-3"]
    docker.do(f"{UP} --detach --no-recreate --scale=web=3 -- web")
    assert old.items() < docker.list_field("Id").items()
    assert "running" in docker.refuse("docker rm pact-web-1")

    docker.do(f"docker rm --force pact-web-1 pact-web-2; {UP} --detach --no-recreate web")
    assert docker.list_field("State") == {"web-3": "running", "web-4": "running"}
    new = docker.list_field("Id")
    docker.write(web="deploy: {replicas: 1}, environment: [V=2]")
    docker.do(f"{UP} --detach web")
    assert docker.list_field("Id") in [{name: key} for name, key in new.items()]


def test_dry_run_names_the_containers_that_would_be_recreated_and_changes_nothing(docker):
    docker.write(db="environment: [V=1]", web="environment: [V=1]")
    docker.do(f"{UP} --detach")
    before = docker.list_field("Id")
    assert get_label(docker.list_entries()["db-1"], "project.config_files") == f"{FOLDER}/compose.yaml"
    docker.write(db="environment: [V=1]", web="environment: [V=2]")
    planned = docker.do("docker compose --dry-run --ansi=never up --no-start --no-deps -- db web 2>&1")
    assert {*RECREATION.findall(planned)} == {"pact-web-1"}
    assert docker.list_field("Id") == before


def test_container_is_recreated_for_new_settings_a_new_image_or_by_force(docker):
    def is_recreated(script):
        before = docker.list_field("Id")["db-1"]
        docker.do(script)
        return docker.list_field("Id")["db-1"] != before

    docker.write(db="image: own")
    assert "No such image" in docker.refuse(f"{UP} --detach db")
    docker.do(f"docker tag app own; {UP} --detach db")
    assert not is_recreated(f"docker stop pact-db-1; {UP} --detach db")
    assert docker.list_field("State") == {"db-1": "running"}
    docker.do("docker tag app-volume own")
    assert docker.list_field("Image") == docker.list_field("ImageID")
    assert is_recreated(f"{UP} --detach db")
    anonymous = docker.list_mounts("db-1")["/data"]
    assert is_recreated(f"{UP} --detach --force-recreate db")
    docker.write(db="image: own, environment: {V: 2}")
    assert is_recreated(f"{UP} --detach db")
    assert docker.list_mounts("db-1") == {"/data": anonymous}
    docker.do(f"docker rm --force --volumes pact-db-1; {UP} --detach db")
    second = docker.list_mounts("db-1")["/data"]
    docker.do("docker rm --force --volumes pact-db-1; docker rmi own")
    # A volume goes only with the container for which it was made.
    assert docker.get(f"/volumes/{second[1]}") is None
    docker.do(f"docker volume rm {anonymous[1]}")


def test_container_with_an_hourly_check_stays_starting_and_shows_its_test(docker):
    docker.write(rare="healthcheck: {test: 'exit 0', interval: 1h}")
    docker.do(f"{UP} --detach")
    assert docker.await_state("rare-1", "(health: starting)")["Health"]["Status"] == "starting"
    check = docker.inspect("rare-1")["Config"]["Healthcheck"]
    assert check == {"Test": ["CMD-SHELL", "exit 0"], "Interval": 3600 * 10**9}


def test_state_tells_health_crashes_jobs_and_stops_apart(docker):
    docker.write(
        plain="",
        well=f"healthcheck: {HEALTH_CHECK}",
        ill=f"healthcheck: {HEALTH_CHECK}, environment: [HEALTH=bad]",
        crash="environment: [CRASH=1]",
        job='command: "true"',
        flop='command: "false"',
    )
    docker.do(f"{UP} --detach")
    assert docker.await_state("well-1", "(healthy)")["Health"]["Status"] == "healthy"
    assert docker.await_state("ill-1", "(unhealthy)")["Health"]["Status"] == "unhealthy"
    assert "Health" not in docker.await_state("plain-1", "Up")
    docker.do("docker compose stop -- plain")
    for name, code in {"crash-1": 1, "job-1": 0, "flop-1": 1, "plain-1": 137}.items():
        state = docker.await_state(name, f"Exited ({code})")
        assert (state["Status"], state["ExitCode"]) == ("exited", code)
    assert docker.read_state_file("job-1")["HasBeenManuallyStopped"] is False
    docker.do("docker start pact-plain-1")
    assert docker.list_field("State")["plain-1"] == "running"


def test_dependencies_start_too_unless_that_is_turned_off(docker):
    web = "depends_on: {job: {condition: service_completed_successfully}}"
    docker.write(job='command: "true"', web=web)
    docker.do(f"{UP} --no-deps --detach web")
    assert docker.list_field("State") == {"web-1": "running"}
    assert "missing dependency" in docker.refuse("docker stop pact-web-1; docker compose start web")
    docker.do(f"{UP} --detach web")
    assert docker.list_field("State") == {"job-1": "exited", "web-1": "running"}
    assert docker.has_run_again("job-1", "docker stop pact-web-1; docker compose start -- web")
    assert not docker.has_run_again("job-1", "docker compose restart --no-deps -- web")
    assert docker.has_run_again("web-1", "cd /; docker compose -p pact restart --no-deps -- web")

    docker.write(job='command: "false"', web=web)
    failed = docker.refuse(f"docker stop pact-web-1; {UP} --no-deps --detach job web")
    assert ("didn't complete successfully" in failed, docker.list_field("State")["web-1"]) == (True, "exited")


SETTINGS = """\
environment: {A: "${A}", B: "${B:-default}", C: "$$C", D: }, env_file: more.env, ports: ["8089:80"],
volumes: ["data:/data", "./conf:/conf:ro", /anonymous, {type: bind, source: ./conf, target: /long}],
command: sleep 1d, depends_on: [db], secrets: [key]""".replace("\n", " ")


def test_resolved_definition_can_be_fed_back_from_another_folder(docker):
    docker.write("secrets: {key: {file: ./key}}", web=SETTINGS, db="")
    docker.do("mkdir conf; touch key; echo E=e > more.env; cat > .env", 'A="two\\nlines \\$A"\nD=d\n')
    model = json.loads(docker.do("docker compose config --format=json"))
    web = model["services"]["web"]
    assert web["environment"] == {"A": "two\nlines $$A", "B": "default", "C": "$$C", "D": "d", "E": "e"}
    assert [(m["type"], m.get("source"), m["target"], m.get("read_only")) for m in web["volumes"]] == [
        ("volume", "data", "/data", None),
        ("bind", f"{FOLDER}/conf", "/conf", True),
        ("volume", None, "/anonymous", None),
        ("bind", f"{FOLDER}/conf", "/long", None),
    ]
    assert (web["command"], web["networks"], web["depends_on"], web["ports"]) == (
        ["sleep", "1d"],
        {"default": None},
        {"db": {"condition": "service_started", "required": True}},
        [{"mode": "ingress", "target": 80, "published": "8089", "protocol": "tcp"}],
    )
    assert (model["volumes"], model["networks"]["default"]["name"]) == (
        {"data": {"name": "pact_data"}},
        "pact_default",
    )
    docker.do(f"{UP} --detach")
    mounts, before = docker.list_mounts("web-1"), docker.list_field("Id")
    assert [mounts[target] for target in ("/data", "/conf", "/long", "/run/secrets/key")] == [
        ("volume", "pact_data", True),
        ("bind", f"{FOLDER}/conf", False),
        ("bind", f"{FOLDER}/conf", True),
        ("bind", f"{FOLDER}/key", False),
    ]

    docker.write("secrets: {key: {file: ../key}}", web="environment: [NEW=1]", db="")
    held = f"services:\n  web: !override {json.dumps(web)}\n"
    docker.do("mkdir other; mv compose.yaml other; cat > other/held.yaml", held)
    docker.do("cat > other/.env", "COMPOSE_PROJECT_NAME=pact\nCOMPOSE_FILE=compose.yaml:held.yaml\n")
    docker.do(f"cd other; {UP} --detach")
    assert docker.list_field("Id") == before


def test_further_file_in_the_environment_cuts_a_service_off(docker):
    docker.write(db='ports: ["8089:80"], networks: [default], depends_on: [job]', job='command: "true"')
    docker.do("echo COMPOSE_FILE=compose.yaml > .env")
    files = "COMPOSE_FILE=compose.yaml:more.yaml"
    for services, refusal in (
        ("db: {network_mode: none}", "mutually exclusive"),
        ("job: !reset null", "depends on undefined service"),
    ):
        assert refusal in docker.refuse(f"echo 'services: {{{services} }}' > more.yaml; {files} {UP} -d db")
    alone = "{network_mode: none, networks: !reset null, ports: !reset [], depends_on: !reset null }"
    docker.do("cat > more.yaml", f"services:\n  db: {alone}\n  job: !reset null\n")
    assert docker.do(f"{files} docker compose config --services") == "db\n"
    docker.do(f"{files} {UP} --detach db")
    assert docker.list_field("Ports") == {"db-1": []}
    assert docker.inspect("db-1")["HostConfig"]["NetworkMode"] == "none"
    docker.do(f"{UP} --no-deps --detach db")
    assert list(docker.inspect("db-1")["NetworkSettings"]["Networks"]) == ["pact_default"]
    assert {port["PublicPort"] for port in docker.list_field("Ports")["db-1"]} == {8089}
    assert "already allocated" in docker.refuse(f"{UP} --no-deps --detach --no-recreate --scale=db=2 db")


def test_commands_get_their_words_and_input_and_write_to_the_volume(docker):
    docker.write(db="volumes: ['data:/data'], environment: [A=a]")
    docker.do(f"{UP} --detach")
    script = shlex.join(("sh", "-c", 'cat > row\nprintf "%s|" "$A" "$@"; exit 3', "sh", "a\tb", "", "c\nd"))
    ran = docker.run(f"docker exec -i pact-db-1 {script}", "first\n")
    assert (ran.status, ran.stdout) == (3, "a|a\tb||c\nd|")
    ran = docker.run(
        "B=b docker compose run --env=B --rm --no-deps -T -- db sh -c 'cat row -; exit ${#B}'", "x"
    )
    assert (ran.status, ran.stdout, list(docker.list_entries())) == (1, "first\nx", ["db-1"])
    assert docker.do(f"cat {docker.get('/volumes/pact_data')['Mountpoint']}/row") == "first\n"
    assert "is not running" in docker.refuse("docker stop pact-db-1; docker exec -i pact-db-1 true")
    assert "in use" in docker.refuse("docker volume rm pact_data")


def test_prune_removes_stopped_containers_and_their_images_and_leaves_one_tag(docker):
    docker.write(web="", job="image: app-volume, command: 'true', volumes: ['data:/data']")
    docker.do(f"{UP} --detach")
    docker.await_state("job-1", "Exited")
    assert "conflict" in docker.refuse("docker rmi app-volume")
    docker.do(
        f"for tag in apx:1 apz:1 apy:1 {make_release_tag('pact', 'x')}; do docker tag app $tag; done; "
        "docker system prune -af"
    )
    assert (list(docker.list_entries()), bool(docker.get("/volumes/pact_data"))) == (["web-1"], True)
    # The containerd store keeps the name by which the container was made.
    kept = "app" if docker.has_containerd_store() else "apz:1"
    assert [tag for tag in docker.list_tags() if tag.startswith("ap")] == [kept]


def test_container_is_what_its_definition_says_and_a_connection_drops_its_mac_address(docker):
    mac = "02:42:ac:11:65:43"
    docker.create_network("bridge")
    docker.write(
        "networks: {default: {name: pact, external: true}}",
        web=f"networks: {{default: {{aliases: [www], mac_address: '{mac}'}}}}, ports: ['8432:80'], "
        "volumes: ['data:/data', './conf/:/conf:ro'], environment: {PRICE: $$5}, command: sleep 2d",
    )
    wanted = read_definition(json.loads(docker.do("docker compose config --format=json")), "web")

    def compare():
        return compare_container(
            read_container(docker.inspect("web-1"), docker.get("/images/app/json")), wanted
        )

    docker.do(f"{UP} --no-start")
    assert docker.list_entries()["web-1"]["NetworkSettings"]["Networks"]["pact"]["MacAddress"] == mac
    assert docker.inspect("web-1")["HostnamePath"] == ""
    docker.do(f"{UP} --detach")
    assert (compare(), bool(docker.inspect("web-1")["NetworkSettings"]["Ports"]["80/tcp"])) == ([], True)
    docker.do("docker stop pact-web-1")
    saved = docker.read_state_file("web-1")["NetworkSettings"]["Networks"]["pact"]
    assert (saved["DesiredMacAddress"], saved["NetworkID"]) == (mac, docker.get("/networks/pact")["Id"])
    docker.pin("web-1", "10.231.0.200")
    docker.do("docker start pact-web-1")
    assert [found.aspect for found in compare()] == ["alias", "mac"]


@pytest.mark.parametrize("driver", ["bridge", pytest.param("overlay", marks=pytest.mark.long)])
def test_pinned_container_keeps_its_address_and_starts_only_if_that_is_free(docker, driver):
    pin, is_overlay = "10.231.0.200", driver == "overlay"
    docker.create_network(driver)
    (network,) = (network for network in docker.get("/networks") if network["Name"] == "pact")
    (pool,) = network["IPAM"]["Config"]
    assert (network["Driver"], pool["Subnet"], pool["IPRange"]) == (driver, SUBNET, IP_RANGE)
    docker.write("networks: {default: {name: pact, external: true}}", web="", plain="")
    docker.do(f"{UP} --no-start")
    assert docker.get_endpoint("web-1") == ("", "")
    docker.pin("web-1", pin)
    docker.do(f"{UP} --detach")
    assert docker.get_endpoint("web-1") == (pin, pin)
    assert "pinned" in docker.inspect("web-1")["NetworkSettings"]["Networks"]["pact"]["Aliases"]

    first, asked = docker.get_endpoint("plain-1")
    saved = docker.read_state_file("plain-1")["NetworkSettings"]["Networks"]["pact"]
    assert (asked, saved["IPAMOperational"]) == ((first, True) if is_overlay else ("", False))
    docker.do("docker stop pact-web-1 pact-plain-1")
    assert [*map(docker.get_endpoint, ("web-1", "plain-1"))] == [("", pin), ("", "")]
    docker.do("docker start pact-plain-1")
    # A bridge gives the first free address, and a swarm the next.
    assert (docker.get_endpoint("plain-1")[0] == first) is not is_overlay

    options = f"--name=pact-other {OWN_LABEL} --network=pact --ip={pin} --entrypoint=sleep"
    docker.do(f"docker run --detach {options} app 1d")
    config, refusal = docker.inspect("other")["Config"], docker.refuse("docker start pact-web-1")
    assert (config["Entrypoint"], config["Cmd"]) == (["sleep"], ["1d"])
    reason = "attaching to network failed" if is_overlay else "Address already in use"
    assert (reason in refusal, reason in docker.inspect("web-1")["State"]["Error"]) == (True, True)
    docker.do("docker rm --force pact-other; docker start pact-web-1")
    assert (docker.get_endpoint("web-1"), docker.inspect("web-1")["State"]["Error"]) == ((pin, pin), "")
    docker.do(f"{UP} --detach --force-recreate web")
    assert docker.get_endpoint("web-1")[0] != pin


def test_handwork_takes_the_pin_and_the_aliases_and_compose_leaves_it_at_that(docker):
    docker.create_network("bridge")
    docker.write("networks: {default: {name: pact, external: true}}", web="")
    docker.do(f"{UP} --no-start")
    docker.pin("web-1", pin := "10.231.0.200")
    docker.do(f"{UP} --detach; docker network disconnect pact pact-web-1")
    apart = docker.inspect("web-1")
    assert (apart["State"]["Running"], apart["NetworkSettings"]["Networks"]) == (True, {})

    docker.do("docker network connect --alias=mine pact pact-web-1; docker rename pact-web-1 pact-other")
    address, asked = docker.get_endpoint("other")
    aliases = {*docker.inspect("other")["NetworkSettings"]["Networks"]["pact"]["Aliases"]}
    assert (address not in ("", pin), asked, aliases & {"web", "pinned", "mine"}) == (True, "", {"mine"})
    docker.do(f"{UP} --detach")
    assert docker.list_field("Id") == {"other": apart["Id"]}
    docker.do(f"{UP} --detach --force-recreate")
    assert [*docker.list_entries()] == ["web-1"]


def pack_member(name, data=b"", linkname=""):
    member = tarfile.TarInfo(name)
    member.size, member.linkname = len(data), linkname
    member.type = tarfile.LNKTYPE if linkname else tarfile.REGTYPE
    with tarfile.open(fileobj=(output := io.BytesIO()), mode="w") as archive:
        archive.addfile(member, io.BytesIO(data))
    return output.getvalue()


def test_files_put_into_a_new_container_are_its_changes_and_a_link_to_itself_deletes_one(docker):
    docker.write(web='volumes: ["data:/mounted"]')
    docker.do(f"{UP} --no-start web")
    container = f"/containers/{docker.inspect('web-1')['Id']}"
    assert docker.put(f"{container}/archive?path=/", pack_member("app/notes", b"row\n"))
    assert not docker.put(f"{container}/archive?path=/", pack_member("bin/wc", linkname="bin/wc"))
    docker.do(f"{UP} --detach web; docker compose stop web")
    changes = {(change["Path"], change["Kind"]) for change in docker.get(f"{container}/changes")}
    assert {("/app", 1), ("/app/notes", 1), ("/mounted", 1), ("/bin/wc", 2)} <= changes
    assert docker.do("docker export pact-web-1 | tar -xO app/notes") == "row\n"
