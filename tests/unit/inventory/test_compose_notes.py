"""What reading a project says of unknown keys, and of addresses that hosts lack."""

import pytest
from tests.unit.inventory.test_compose import APP, MAIN, OVERRIDE, write_files

from overweave.inventory.compose.read import read_project
from overweave.inventory.compose.text import ComposeError
from overweave.projects.reading.read import read_bundle

FIXED = """\
networks: {back: {ipam: {config: [{subnet: 172.28.0.0/24}]}}}
services:
  db: {image: x, networks: {back: {ipv4_address: 172.28.0.5}}}
"""


@pytest.mark.parametrize(
    ("text", "key", "meant"),
    [
        ("services: {app: {networks: {default: {ipv4_adress: 10.0.0.2}}}}", "ipv4_adress", "ipv4_address"),
        ("services: {app: {healthcheck: !override {intervall: 1s}}}", "intervall", "interval"),
        ("services: {app: {ports: [{target: 80, publish: 80}]}}", "publish", "published"),
        ("services: {app: {deploy: {update_config: {oder: start-first}}}}", "oder", "order"),
        ("services: {app: {volumes: [{type: tmpfs, target: /t, readonly: true}]}}", "readonly", "read_only"),
        ("services: {tool: {profiles: [x], imgae: x}}", "imgae", "image"),
        ("networks: {default: {ipam: {config: [{subnet: 10.0.0.0/24, gatway: x}]}}}", "gatway", "gateway"),
        ("volumes: {data: {extrenal: true}}", "extrenal", "external"),
        ("secrets: {key: {flie: key.txt}}", "flie", "file"),
    ],
)
def test_misspelt_key_is_named_with_its_line_and_spelling(tmp_path, text, key, meant):
    source = write_files(tmp_path, {MAIN: APP, OVERRIDE: f"\n{text}"})
    place = f"{source.folder / OVERRIDE}, line 2"
    note = f"{place}: the key `{key}` is unknown, and left to Compose: did you mean `{meant}`?"
    assert [*read_project(source, ["a"]).notes] == read_bundle(source, ["a"]).notes == [note]


def test_key_of_an_anchor_is_named_once_and_names_of_the_user_are_no_keys(tmp_path):
    text = """\
x-base: &base {image: x, healthcheck: {flavour: mild, x-note: y}, labels: {any: y}, build: {args: {ANY: y}}}
services: {one: *base, two: {<<: *base, depends_on: {one: {condition: service_healthy}}}}
"""
    (note,) = read_project(write_files(tmp_path, {MAIN: text}), ["a"]).notes
    assert note.endswith("line 1: the key `flavour` is unknown, and left to Compose")


def test_misspelt_key_of_a_network_is_refused_with_its_spelling(tmp_path):
    with pytest.raises(ComposeError, match="did you mean `internal`"):
        read_project(write_files(tmp_path, {MAIN: APP + "networks: {default: {intenal: true}}"}), ["a"])


@pytest.mark.parametrize("text", ["new: {}", "services: {app: {new: 1}}", "networks: {default: {new: 1}}"])
def test_key_of_a_newer_compose_is_left_to_the_hosts(tmp_path, text):
    source = write_files(tmp_path, {MAIN: APP, OVERRIDE: text})
    notes = read_project(source, ["a"]).notes
    assert notes == read_bundle(source, ["a"]).summary.notes
    assert "line 1: the key `new` is unknown, and left to Compose" in notes[0]
    assert notes[-1].endswith("has no effect") == text.startswith("networks")


@pytest.mark.parametrize(
    ("service", "start"),
    [
        ("networks: [back], ports: ['172.28.0.1:80:80']", "publishes a port on 172.28.0.1, the gateway of"),
        ("network_mode: host, environment: [DB=172.28.0.5:5432]", "is in its host's network, and seems to"),
        ("network_mode: host, env_file: settings", "is in its host's network, and seems to"),
        (
            "network_mode: host, volumes: ['./settings:/settings:ro']",
            "is in its host's network, and seems to",
        ),
        ("network_mode: host, command: allow 172.28.0.0/24 172.28.0.50", "is in its host's network, and may"),
        ("network_mode: host, environment: [NET=172.28.0]", "is in its host's network, and may"),
        ("networks: [back], ports: ['127.0.0.1:80:80'], command: call 172.28.0.5", ""),
    ],
)
def test_service_that_needs_its_host_on_a_network_is_named(tmp_path, service, start):
    files = {MAIN: f"{FIXED}  app: {{image: x, {service}}}", "settings": "DB=172.28.0.5\n"}
    notes = read_project(write_files(tmp_path, files), ["a"]).notes
    assert [note.startswith(f"service app {start}") for note in notes] == [True] * bool(start)


def test_keys_of_compose_5_8_are_known_and_a_hooks_own_resources_get_a_note(tmp_path):
    text = """\
services:
  app:
    image: x
    umask: 027
    networks: {default: {use_service_name_alias: false}}
    pre_start: [{command: a, cap_add: [CHOWN], entrypoint: b}, {command: c, volumes: ["./seed:/seed"]}]
"""
    (note,) = read_bundle(write_files(tmp_path, {MAIN: text}), ["a"]).notes
    assert note.startswith("a `pre_start` hook of app has its own `volumes`")
