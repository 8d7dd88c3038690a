"""Overweave's own reader agrees with the real Compose, which the lab's host image has."""

import json
import os
import random
import re
import subprocess
from dataclasses import replace

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import PLUGIN
from tests.unit.inventory.test_compose import CASES, MAIN, OVERRIDE, TIED, write_files

from overweave.agent.model.record_format import make_empty_record
from overweave.agent.project.base.host_project import ENVIRONMENT
from overweave.agent.project.containers.evidence import hide_secrets
from overweave.inventory.compose.read import read_project
from overweave.lab.image import ensure_engine_image
from overweave.projects.reading.read import read_bundle
from overweave.projects.shipping.contents import choose_folder, pack_services

pytestmark = pytest.mark.lab

SHIPPED = {
    MAIN: """\
include: [parts/cache.yml]
services:
  db:
    image: "postgres:${MAJOR:-16}"
    environment: {PASSWORD: "${PASSWORD:?}", URL: "db/${SCHEMA}", FROM_FILE: }
    volumes: ["data:/data", "named:/named:ro", /anonymous, "./conf:/conf:ro", "/srv/db:/srv"]
    secrets: [key]
  app:
    extends: {file: parts/base.yml, service: base}
    build: app
    env_file: [conf/app.env, {path: missing.env, required: false}]
    depends_on: {db: {condition: service_healthy, restart: true}, cache: {condition: service_started}}
    configs: [{source: site, target: /site}]
  tool: {image: x, profiles: [tools], volumes: ["./unused:/unused"]}
volumes: {data: , named: {name: "other-${MAJOR}"}}
secrets: {key: {file: key.txt}}
configs: {site: {file: conf/site}}
""",
    OVERRIDE: "services: {db: {volumes: ['../above:/conf']}, app: {scale: 2, platform: linux/amd64}}",
    ".env": "MAJOR=17\nPASSWORD='a $b'\nSCHEMA=\"v${MAJOR}\"\nFROM_FILE=yes\n",
    "parts/base.yml": "services: {base: {volumes: [{type: bind, source: ./www, target: /www}]}}",
    "parts/cache.yml": "services: {cache: {image: redis, volumes: ['./redis.conf:/r.conf:ro']}}",
    "conf/app.env": "COPY=$SCHEMA\n",
    **dict.fromkeys(
        ("key.txt", "conf/site", "app/Dockerfile", "parts/www/a", "parts/redis.conf", "../above/a"), "x"
    ),
}
PROJECTS = (SHIPPED, {MAIN: TIED}, *(files for files, _ in CASES.values()))


def ask_compose(program, folder, shell=None):
    """Return the project as Compose resolves it in a folder."""
    output = subprocess.check_output((program, "config", "--format=json"), cwd=folder, env=shell or {})
    return json.loads(output)


def describe_by_compose(project, name, folder):
    """Return what `up` needs to know of a service, from Compose's answer."""
    service = project["services"][name]

    def make_key(mount):
        if mount["type"] == "volume":
            return f"volume:{project['volumes'][mount['source']]['name']}" if "source" in mount else ""
        is_shipped = mount["source"].startswith(str(folder.parent))
        return f"path:{os.path.relpath(mount['source'], folder) if is_shipped else mount['source']}"

    return {
        "image": service.get("image", f"{project['name']}-{name}"),
        "platform": service.get("platform", ""),
        "has_build": "build" in service,
        "replicas": service.get("scale", 1),
        "dependencies": {
            other: (needed["condition"], needed.get("restart", False))
            for other, needed in service.get("depends_on", {}).items()
        },
        "mounts": {mount["target"]: make_key(mount) for mount in service.get("volumes", ())},
        "attached": {
            os.path.relpath(project[section][entry["source"]]["file"], folder)
            for section in ("secrets", "configs")
            for entry in service.get(section, ())
        },
    }


def describe_by_reader(service):
    return {
        **{key: getattr(service, key) for key in ("image", "platform", "has_build", "replicas")},
        "dependencies": {name: (d.condition, d.restart) for name, d in service.dependencies.items()},
        "mounts": {target: mount.key for target, mount in service.mounts.items()},
        "attached": set(service.attached),
    }


def unpack_shipment(bundle, name, root):
    """Write the files that a host with only this service gets below ``root``, and return its folder."""
    shipment = pack_services(bundle, [name], make_empty_record() | {"folder": choose_folder(bundle)}, {})
    for path, file in shipment.files.items():
        if file.signature != "folder":
            (target := root / path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(b"".join(file.read_chunks()))
    return root / shipment.folder.lstrip("/")


def assert_host_resolves_the_same(program, bundle, name, whole, root):
    """Compose finds the same values in what a host gets, and each mounted file has come along."""
    folder = unpack_shipment(bundle, name, root)
    ((found, shipped),) = ask_compose(program, folder)["services"].items()
    assert (found, shipped.get("environment")) == (name, whole.get("environment"))
    for there, here in zip(shipped.get("volumes", ()), whole.get("volumes", ()), strict=True):
        if here["type"] == "bind":
            assert os.path.exists(there["source"]) == os.path.exists(here["source"]), here


def describe_summary(project):
    groups = [(group.services, group.reasons) for group in project.groups]
    return project.name, project.networks, project.external, groups


def test_own_reader_agrees_with_compose(tmp_path):
    program = ensure_engine_image(CURRENT, print).rootfs / PLUGIN.lstrip("/")
    for number, files in enumerate(PROJECTS):
        source = write_files(tmp_path / str(number), files)
        folder = source.folder
        bundle, project = read_bundle(source, ["host1"]), ask_compose(program, folder)
        # Compose's answer is a Compose file in which nothing is left to resolve.
        resolved = write_files(tmp_path / f"{number} resolved", {MAIN: json.dumps(project)})
        resolved = replace(resolved, profiles=("*",))
        assert describe_summary(read_project(resolved, ["host1"])) == describe_summary(bundle.summary), files
        assert read_project(source, ["host1"]) == bundle.summary, files
        assert {name: describe_by_reader(service) for name, service in bundle.services.items()} == {
            name: describe_by_compose(project, name, folder) for name in project["services"]
        }, files
        for name, whole in project["services"].items() if files is SHIPPED else ():
            assert_host_resolves_the_same(program, bundle, name, whole, tmp_path / f"host of {name}")


AWKWARD = (*"$'\"\\# \t=`%ü€\N{KEY}", "$$", "${X}", "$X ", " #", "\\n", "\\\\", "\n", "\r\n", "\n\n  ")
WORD = re.compile(r"w\d{6}")
SECRETS_PER_SOURCE = 40


def make_secret(rng):
    """Return words, by which any rest of the secret is known, with awkward characters around them."""
    pieces = (rng.choices(AWKWARD, k=rng.randrange(4)) for _ in range(rng.randint(1, 4)))
    first, *others = ("".join(piece) for piece in pieces)
    return first + "".join(f"w{rng.randrange(10**6):06}{piece}" for piece in others or [""])


def write_assignment(name, value, quote):
    """Return a statement of an env file that Compose accepts. It need not stand for exactly this value."""
    if quote == "'":
        text = re.sub(r"\\+(?='|\Z)", "", value).replace("'", "\\'")
    elif quote == '"':
        text = re.sub(r'[\\"$]', r"\\\g<0>", value)
    else:
        text = re.sub(r"[\r\n]", "", value).replace("$", "$$").lstrip("'\" \t")
    return f"{name}={quote}{text}{quote}"


def test_generated_secrets_are_hidden_as_compose_resolves_them(tmp_path, monkeypatch):
    program = ensure_engine_image(CURRENT, print).rootfs / PLUGIN.lstrip("/")
    (tmp_path / "docker").write_text(f'#!/bin/sh\nshift; exec {program} "$@"\n')
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setitem(ENVIRONMENT, "PATH", str(tmp_path))
    rng = random.Random(int(os.environ.get("OVERWEAVE_SEED", "1")))
    # The names don't tell that these are secrets.
    shell = {f"SHELL_{number}_NAME": make_secret(rng) for number in range(SECRETS_PER_SOURCE)}
    quotes = {f"FILE_{number}_NAME": ("", "'", '"')[number % 3] for number in range(3 * SECRETS_PER_SOURCE)}
    lines = [write_assignment(name, make_secret(rng), quote) for name, quote in quotes.items()]
    names = [*shell, *quotes]
    project = {
        "services": {
            "app": {"image": "x", "secrets": names},
            "witness": {"image": "x", "environment": names},
        },
        "secrets": {name: {"environment": name} for name in names},
    }
    text = "".join(line + rng.choice(("\n", "\r\n", " # a comment\n")) for line in lines)
    source = write_files(tmp_path, {MAIN: json.dumps(project), ".env": text}, newline="")
    for name, value in shell.items():
        monkeypatch.setenv(name, value)
    bundle = read_bundle(source, ["host1"])
    labels = {
        "com.docker.compose.project.working_dir": str(unpack_shipment(bundle, "app", tmp_path / "host")),
        "com.docker.compose.service": "app",
    }
    container = {
        "Config": {"Labels": labels},
        "State": {"Pid": 0},
        "GraphDriver": {"Data": {"UpperDir": str(tmp_path)}},
        "Mounts": [],
    }
    witnessed = ask_compose(program, source.folder, shell)["services"]["witness"]["environment"]
    values = [witnessed[name].replace("$$", "$") for name in names]
    assert values[: len(shell)] == list(shell.values())
    printed = [part for value in values for part in (value, json.dumps(value), *value.splitlines())]
    log = "".join(f"it has {part} there\n" for part in printed)
    assert len(set(WORD.findall(log))) > len(names)
    for hidden in (hide_secrets(log, container), bundle.remote.redact(log)):
        assert [line for line in hidden.splitlines() if WORD.search(line)] == []
        assert hidden.count("it has ") == len(printed)
