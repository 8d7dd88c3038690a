"""What `up` reads of builds, images, env files and ports, and what it then plans."""

import os
import time

import pytest
from tests.unit.inventory.test_compose import MAIN
from tests.unit.projects.test_up_plan import FOLDER, plan_for_states, read_files

from overweave.agent.model.needs import HostImage, Ports
from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.service_container import ServiceContainer
from overweave.checks.doctor.proxies import find_proxy_problems
from overweave.core.errors import Refused, UsageError
from overweave.inventory.compose.ports import list_fixed_ports
from overweave.inventory.load import parse_fleet
from overweave.projects.hosts.compose_program import HostCompose
from overweave.projects.planning.proxies import foresee_containers
from overweave.projects.reading import local_files
from overweave.projects.reading.dockerfile import parse_dockerfile
from overweave.projects.survey.facts import HostState


def make_state(images=(), **containers):
    """``images`` and ``containers`` give the version of the image by name, and by service."""

    def make_image(version):
        return HostImage(f"id{version}", f"amd64:{version}", str(version))

    return HostState(
        make_empty_record() | {"folder": FOLDER},
        tuple(
            ServiceContainer("myshop", n, n, n, "running", image_id=f"id{v}") for n, v in containers.items()
        ),
        images={
            name: make_image(v)
            for name, v in (dict(images) | {f"id{v}": v for v in containers.values()}).items()
        },
        named_images=dict.fromkeys(containers, "x"),
        machine="x86_64",
    )


def plan_images(bundle, states, wishes=None, **options):
    plan = plan_for_states(bundle, states, wishes=wishes or {}, **options)
    return [f"{step.host}: {step}" for stage in plan.images.stages for step in stage.steps]


@pytest.mark.parametrize(
    ("patterns", "shipped"),
    [
        ("**/cache", "a/Cache/x a/keep.md b.md"),
        ("\ufeff*.md\r\n a/ \r\n!a/keep.md\r\n", "a/keep.md"),
        ("[^a].md", "a/Cache/x a/cache/x a/keep.md"),
        ("*\n!**/x", "a/Cache/x a/cache/x"),
        ("[[:alpha:]]\n#b.md", "a/Cache/x a/cache/x a/keep.md b.md"),
    ],
)
def test_context_lacks_only_what_docker_surely_ignores(tmp_path, patterns, shipped):
    names = ("a/Cache/x", "a/cache/x", "a/keep.md", "b.md")
    files = {MAIN: "services: {a: {build: .}}", "Dockerfile": "", ".dockerignore": patterns}
    (build,) = read_files(tmp_path, files | dict.fromkeys(names, "")).builds.values()
    assert sorted(build.files.keys() & names) == shipped.split()


@pytest.mark.parametrize(
    ("text", "bases", "is_volatile", "feature"),
    [
        ("ARG V=1\nFROM a:${V} AS one\nARG V=2\nFROM b:$V\nCOPY --from=one / /", {"a:1", "b:1"}, False, ""),
        (
            "from $GIVEN\nrun \\\n # why\n --mount=type=bind,from=c,dst=/c true",
            {"g", "c"},
            False,
            "RUN --mount",
        ),
        ("FROM scratch\nARG URL=https://example.com/a\nADD $URL /", set(), True, ""),
        ("FROM scratch\nADD --checksum=sha256:0 https://example.com/a /", set(), False, "ADD --checksum"),
        ("FROM ${GIVEN%%x}", set(), True, ""),
    ],
)
def test_dockerfile_names_its_bases_and_downloads(text, bases, is_volatile, feature):
    found = parse_dockerfile(text, {"GIVEN": "g"})
    assert (found.bases, found.is_volatile, found.buildkit_feature) == (bases, is_volatile, feature)


def test_base_is_built_first_and_its_change_reaches_the_other_digest(tmp_path):
    services = "services: {app: {build: app}, base: {build: base, image: 'docker.io/library/b', scale: 0}}"
    files = {MAIN: services, "app/Dockerfile": "FROM b:latest", "base/Dockerfile": "FROM x"}
    before, after = (read_files(tmp_path, files | {"base/a": text}) for text in "12")
    assert before.builds["myshop-app"].digest != after.builds["myshop-app"].digest
    assert plan_images(after, {"a": make_state(), "b": make_state()}, {"app": ["b"]}) == [
        "b: pull or else build docker.io/library/b",
        "a: get the image docker.io/library/b from b",
        "b: build myshop-app",
    ]


@pytest.mark.parametrize(
    ("policy", "builds", "steps"),
    [
        ("", None, ["a: pull or else build x"]),
        ("", True, ["a: build x"]),
        ("never", None, ["a: build x"]),
        ("always", None, ["a: pull or else build x"]),
        ("always", True, ["a: build x"]),
        ("", False, ["a: pull x"]),
    ],
)
def test_service_with_image_and_build_goes_by_its_policy_and_the_options(tmp_path, policy, builds, steps):
    files = {MAIN: f"services: {{api: {{image: x, build: ., pull_policy: '{policy}'}}}}", "Dockerfile": ""}
    assert plan_images(read_files(tmp_path, files, builds), {"a": make_state()}) == steps


def test_no_build_never_asks_a_registry_for_a_name_that_compose_made_up(tmp_path):
    bundle = read_files(tmp_path, {MAIN: "services: {api: {build: absent}}"}, builds=False)
    with pytest.raises(Refused, match="no host has the image myshop-api"):
        plan_images(bundle, {"a": make_state()}, pull=True)


@pytest.mark.parametrize(
    ("volumes", "pull", "steps"),
    [
        ("[]", False, ["a: get the image myshop-api:kept-amd64:2 from b"]),
        ("[/data]", False, []),
        ("[/data]", True, ["a: pull x", "b: get the image x from a"]),
    ],
)
def test_replicas_that_differ_get_the_newer_image_unless_they_have_data(tmp_path, volumes, pull, steps):
    mounts = volumes.replace("/data", "'data:/data'")
    bundle = read_files(
        tmp_path, {MAIN: f"services: {{api: {{image: x, volumes: {mounts}}}}}\nvolumes: {{data: }}"}
    )
    states = {"a": make_state({"x": 1}, api=1), "b": make_state({"x": 2}, api=2)}
    assert plan_images(bundle, states, pull=pull) == steps


def test_images_of_hooks_and_volumes_are_provided(tmp_path):
    service = (
        "{image: x, pre_start: [{image: hook, command: a}], volumes: [{type: image, source: v, target: /v}]}"
    )
    bundle = read_files(tmp_path, {MAIN: f"services: {{api: {service}}}"})
    assert plan_images(bundle, {"a": make_state()}) == ["a: pull x", "a: pull v", "a: pull hook"]


@pytest.mark.parametrize(
    ("version", "buildx", "problem"),
    [
        ("2.26.1", "", ""),
        ("2.40.1", "v0.13.1", ""),
        ("2.40.2", "v0.13.1", "0.17 or later"),
        ("5.5.1", "", "`RUN --mount` of api"),
        ("dev", "0.29.1", ""),
    ],
)
def test_builder_is_checked_where_compose_needs_it(tmp_path, version, buildx, problem):
    files = {MAIN: "services: {api: {build: .}}", "Dockerfile": "FROM x\nRUN --mount=type=cache,dst=/c true"}
    found = HostCompose(True, version, "", buildx).find_builder_problem(
        read_files(tmp_path, files).builds.values()
    )
    assert (bool(found), problem in found) == (bool(problem), True)


def test_error_in_an_env_file_names_its_line_unless_the_file_is_raw(tmp_path):
    files = {
        MAIN: "services: {a: {image: x, env_file: [{path: a.env, format: FORMAT}]}}",
        "a.env": 'A=1\nB="2\nC\n',
    }
    with pytest.raises(UsageError, match=r"a\.env, line 2"):
        read_files(tmp_path, files | {MAIN: files[MAIN].replace(", format: FORMAT", "")})
    assert read_files(tmp_path, files | {MAIN: files[MAIN].replace("FORMAT", "raw")}).services[
        "a"
    ].variables == {"C"}


def test_project_that_is_too_large_is_refused_before_any_file_is_read(tmp_path, monkeypatch):
    files = {MAIN: "services: {a: {build: ., volumes: ['./www:/www']}}", "www/a": "", "Dockerfile": ""}
    read_files(tmp_path, files | dict.fromkeys((f"many/{n}" for n in range(30)), ""))
    os.utime(mounted := tmp_path / "My Shop/www/a", (0, time.time()))
    monkeypatch.setattr(local_files, "MAX_FILES", 20)
    with pytest.raises(UsageError, match="many, the project ships more than 20 files"):
        read_files(tmp_path, {})
    assert mounted.stat().st_atime == 0


def test_only_ports_that_must_be_free_count():
    ports = [
        "80",
        "81:80/udp",
        "[::1]:82:80",
        "127.0.0.1::80",
        "83-84:80",
        "85-86:85-86",
        {"published": "87"},
    ]
    assert list(list_fixed_ports({"ports": ports})) == [
        Ports("", 81, 81, "udp"),
        Ports("::1", 82, 82, "tcp"),
        Ports("", 85, 86, "tcp"),
        Ports("", 87, 87, "tcp"),
    ]


def test_link_on_the_default_bridge_ties_its_services(tmp_path):
    services = (
        "services: {db: {image: x, network_mode: bridge}, web: {image: x, network_mode: bridge, links: [db]}}"
    )
    assert [group.services for group in read_files(tmp_path, {MAIN: services}).summary.groups] == [
        ("db", "web")
    ]


def test_proxy_behind_a_socket_proxy_is_warned_of_services_on_other_hosts(tmp_path):
    services = """services:
      proxy: {image: traefik}
      socket: {image: tecnativa/docker-socket-proxy, volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}
      web: {image: x, labels: [traefik.enable=true]}
    """
    planned = foresee_containers(
        read_files(tmp_path, {MAIN: services}), {"proxy": "a", "socket": "a", "web": "b"}
    )
    assert ["--fleet-socket socket" in finding.fix for finding in find_proxy_problems(planned)] == [True]


def test_inventory_takes_words_as_the_options_do():
    (source,) = parse_fleet(
        "hosts: [a, b]\ncompose: [{file: /x, place: {web: 'a,b'}, profiles: metrics}]"
    ).compose
    assert (source.place, source.profiles) == ((("web", ("a", "b")),), ("metrics",))
