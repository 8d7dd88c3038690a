"""Compose projects are read as Compose reads them. The lab compares `CASES` with the real Compose."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from overweave.core.compose import ComposeSource
from overweave.inventory.compose.read import read_project, read_projects
from overweave.inventory.compose.text import MAX_FILE_BYTES, ComposeError
from overweave.inventory.load import parse_fleet

APP = "services: {app: {image: x}}\n"
ON_BACK = "services: {app: {image: x, networks: [back]}}\n"
MAIN, OVERRIDE = "compose.yaml", "compose.override.yaml"
CASES = {
    "the folder's name": ({MAIN: APP}, ["myshop_default"]),
    "name": ({MAIN: f"name: x${{N:-1}}\n{APP}"}, ["x1_default"]),
    ".env names the project": ({MAIN: f"name: a\n{APP}", ".env": "COMPOSE_PROJECT_NAME=b"}, ["b_default"]),
    "unused and external networks": (
        {MAIN: ON_BACK + "networks: {back: {external: true}, unused: , default: {internal: true}}"},
        [],
    ),
    "interpolation": (
        {
            MAIN: ON_BACK
            + "networks: {back: {name: '$A-${B}-${C:-${D}}-${C-no}${A:+y}${Z+no}', internal: $ON}}",
            ".env": "# comment\nexport A=a # comment\nB=\"${A}b\"\nC=\nKEY='two\nlines'\nD: 'd'\nON=true\n",
        },
        ["a-ab-d-y internal"],
    ),
    "the project's name as a variable": (
        {MAIN: APP + "networks: {default: {name: 'net-${COMPOSE_PROJECT_NAME}', labels: ['price=5$$']}}"},
        ["net-myshop"],
    ),
    "anchors": (
        {MAIN: "x-a: &a {image: x, networks: [back]}\nservices: {app: {<<: *a}}\nnetworks: {back: ~}"},
        ["myshop_back"],
    ),
    "an override adds": (
        {
            MAIN: ON_BACK + "networks: {back: {enable_ipv6: true}}",
            OVERRIDE: "services: {app: {networks: {default: }}}\nnetworks: {back: {internal: true}}",
        },
        ["myshop_back internal ipv6", "myshop_default"],
    ),
    "an override resets": (
        {MAIN: ON_BACK + "networks: {back: }", OVERRIDE: "services: {app: {networks: !reset []}}"},
        ["myshop_default"],
    ),
    "an override replaces": (
        {
            MAIN: ON_BACK + "networks: {back: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}",
            OVERRIDE: "networks: {back: {ipam: {config: !override [{subnet: 10.2.0.0/24}]}}}",
        },
        ["myshop_back 10.2.0.0/24"],
    ),
    "an override has another subnet": (
        {
            MAIN: APP + "networks: {default: {ipam: {config: [{subnet: 10.1.0.0/24, gateway: 10.1.0.9}]}}}",
            OVERRIDE: "networks: {default: {ipam: {config: [{subnet: 10.2.0.0/24}]}}}",
        },
        ["myshop_default 10.2.0.0/24"],
    ),
    "an override adds to a subnet": (
        {
            MAIN: APP + "networks: {default: {ipam: {config: [{subnet: 10.1.0.0/24, gateway: 10.1.0.9}]}}}",
            OVERRIDE: "networks: {default: {ipam: {config: [{subnet: 10.1.0.0/24, ip_range: 10.1.0.0/25}]}}}",
        },
        ["myshop_default 10.1.0.0/24"],
    ),
    "an anchor that is defined again": (
        {MAIN: "x-a: &n [no]\nx-b: &n [back]\nservices: {app: {image: x, networks: *n}}\nnetworks: {back: }"},
        ["myshop_back"],
    ),
    "COMPOSE_FILE": (
        {MAIN: APP, OVERRIDE: "name: wrong", "b.yml": "name: right", ".env": f"COMPOSE_FILE={MAIN}:b.yml"},
        ["right_default"],
    ),
    "include": (
        {
            MAIN: "include: [db/db.yml]\nservices: {web: {image: x}}",
            "db/db.yml": f"name: other\n{ON_BACK}networks: {{back: {{internal: $ON}}}}",
            "db/.env": "ON=true",
        },
        ["myshop_back internal", "myshop_default"],
    ),
    "extends": (
        {
            MAIN: "services: {a: {extends: {file: lib/b.yml, service: b}, networks: [front]}}\n"
            "networks: {back: , front: }",
            "lib/b.yml": "services: {b: {extends: {file: c.yml, service: app}}}",
            "lib/c.yml": ON_BACK,
        },
        ["myshop_back", "myshop_front"],
    ),
    "profiles": (
        {
            MAIN: "services: {a: {image: x, profiles: [a]}, b: {image: x, profiles: [b], networks: [back]}}\n"
            "networks: {back: }",
            ".env": "COMPOSE_PROFILES=b,c",
        },
        ["myshop_back"],
    ),
    "unset variables in parts that are not in use": (
        {
            MAIN: "services: {a: {image: x}, b: {image: x, profiles: [p], network_mode: $U}}\n"
            "networks: {unused: {name: n$U}}"
        },
        ["myshop_default"],
    ),
    "no network of its own": ({MAIN: "services: {app: {image: x, network_mode: host}}"}, []),
    "another driver": ({MAIN: APP + "networks: {default: {driver: macvlan}}"}, []),
}
TIED = """\
services:
  db: {image: x, volumes: ["data:/data", "/etc/localtime:/etc/localtime"]}
  backup: {image: x, volumes: [{type: volume, source: data, target: /data, read_only: true}]}
  api: {image: x, depends_on: [db], links: [db, "cache:redis"], volumes: ["./conf:/conf:ro"]}
  cache: {image: x, volumes: ["/etc/localtime:/etc/localtime"]}
  web: {image: x, depends_on: [api], volumes: ["./conf:/conf:ro"]}
  metrics: {image: x, network_mode: "service:web"}
volumes: {data: }
"""


def write_files(parent, files, encoding="utf-8", newline=None):
    for name, text in files.items():
        path = parent / "My Shop" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding, newline=newline)
    return ComposeSource(parent / "My Shop" / ("" if MAIN in files else MAIN))


def describe_networks(source):
    return [
        " ".join(
            (n.name, *(f for f in ("internal", "ipv6") if getattr(n, f)), *(str(s.subnet) for s in n.subnets))
        )
        for n in read_project(source, ["host1"]).networks
    ]


@pytest.mark.parametrize(("files", "expected"), CASES.values(), ids=CASES)
def test_project_has_the_networks_that_compose_gives_it(tmp_path, files, expected):
    assert describe_networks(write_files(tmp_path, files)) == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_saved_on_windows_give_the_same_networks(tmp_path, encoding):
    files, expected = CASES["interpolation"]
    assert describe_networks(write_files(tmp_path, files, encoding, "\r\n")) == expected


def test_inventory_gives_the_name_overrides_env_files_and_profiles(tmp_path):
    files = {MAIN: APP, OVERRIDE: "?", "s.yml": "networks: {default: {internal: $ON}}", "s.env": "ON=yes"}
    folder = write_files(tmp_path, files).folder
    entry = {"file": str(folder), "project": "staging", "profiles": ["p"]}
    entry |= {"overrides": [f"{folder}/s.yml"], "env_files": [f"{folder}/s.env"]}
    (source,) = parse_fleet(json.dumps({"hosts": ["a"], "compose": [entry]})).compose
    assert describe_networks(source) == ["staging_default internal"]
    assert read_project(source, ["a"]).groups[0].command == (
        "docker compose -p staging -f compose.yaml -f s.yml --env-file s.env --profile p up -d --no-deps app"
    )


def test_tied_services_are_grouped_and_follow_their_dependencies(tmp_path):
    groups = read_project(write_files(tmp_path, {MAIN: TIED}), ["a"]).groups
    assert [(*group.services, *group.reasons) for group in groups] == [
        ("backup", "db", "backup and db share the volume data"),
        ("api", "cache", "api knows cache by the link alias redis"),
        ("metrics", "web", "metrics uses the network namespace of web"),
    ]


def read_groups(folder, services, more=""):
    text = f"x-a: &a {{image: x}}\nservices: {{{services.replace(': {', ': {<<: *a, ')}}}\n{more}"
    return read_project(write_files(folder, {MAIN: text, "app.conf": "a", "app.db": ""}), ["a"]).groups


@pytest.mark.parametrize(
    ("first", "second", "is_tied"),
    [
        ("/etc/letsencrypt:/c", "/etc/letsencrypt:/c:ro", True),
        ("/etc/letsencrypt:/c:ro", "/etc/letsencrypt:/c:ro", False),
        ("/var/run/docker.sock:/s", "/var/run/docker.sock:/s", False),
        ("/:/host:ro", "./data:/d", False),
        ("./data:/d", "./data/in:/d", True),
        ("./data:/d", "./database:/d", False),
        ("one:/d", "two:/d", True),
        ("./app.conf:/c", "./app.conf:/c", False),
        ("./app.db:/c", "./app.db:/c", True),
        ("nas:/d", "nas:/d", False),
    ],
)
def test_mounts_tie_services_only_if_they_share_data_of_one_host(tmp_path, first, second, is_tied):
    volumes = "volumes: {one: {name: data}, two: {name: data}, nas: {driver_opts: {type: nfs}}}"
    groups = read_groups(tmp_path, f"a: {{volumes: ['{first}']}}, b: {{volumes: ['{second}']}}", volumes)
    assert len(groups) == (1 if is_tied else 2)


def test_container_name_ties_its_service(tmp_path):
    (group,) = read_groups(tmp_path, "a: {network_mode: 'container:gate'}, b: {container_name: gate}")
    assert group.reasons == ("a uses the network namespace of b",)


def test_cycle_of_groups_follows_what_it_depends_on(tmp_path):
    shared = "volumes: ['./d:/d']"
    services = (
        f"a: {{depends_on: [b], {shared}}}, b: {{depends_on: [c]}}, c: {{depends_on: [db], {shared}}}, db: "
        f"{{}}"
    )
    assert read_groups(tmp_path, services)[0].services == ("db",)


def test_command_selects_the_same_project_in_a_clean_shell(tmp_path, monkeypatch):
    files = {
        MAIN: "services: {--build: {image: x}}",
        "p.yml": "networks: {default: {name: $NET$N}}",
        "e": "N=1",
    }
    shell = {
        "COMPOSE_FILE": f"{MAIN}:p.yml",
        "COMPOSE_PROFILES": "m",
        "COMPOSE_ENV_FILES": "e",
        "NET": "prod",
    }
    for name, value in shell.items():
        monkeypatch.setenv(name, value)
    project = read_project(write_files(tmp_path, files), ["a"])
    assert project.groups[0].command.endswith(
        f"-f {MAIN} -f p.yml --env-file e --profile m up -d --no-deps -- --build"
    )
    assert (project.networks[0].name, project.shell_variables) == ("prod1", ("NET",))


def test_env_file_may_be_latin_1_and_can_be_disabled(tmp_path, monkeypatch):
    source = write_files(tmp_path, {MAIN: APP, ".env": "# café\nCOMPOSE_PROJECT_NAME=b"}, "latin-1")
    assert describe_networks(source) == ["b_default"]
    monkeypatch.setenv("COMPOSE_DISABLE_ENV_FILE", "1")
    assert describe_networks(source) == ["myshop_default"]


def test_one_option_names_a_file_with_its_override(tmp_path, monkeypatch):
    source = write_files(tmp_path, {MAIN: APP, "env/prod.yaml": ON_BACK + "networks: {back: }"})
    monkeypatch.chdir(source.folder)
    assert describe_networks(ComposeSource.parse(f"{MAIN}:env/prod.yaml")) == ["myshop_back"]


@pytest.mark.parametrize(
    "text", ["#" * (MAX_FILE_BYTES + 1), f"x-a: [{'1,' * 1_000_001}]"], ids=["bytes", "values"]
)
def test_limits_apply_to_included_files(tmp_path, text):
    with pytest.raises(ComposeError, match=r"larger than|more than"):
        describe_networks(write_files(tmp_path, {MAIN: "include: [big.yml]", "big.yml": text}))


def test_secrets_need_not_be_set_and_are_not_kept(tmp_path):
    text = "services: {app: {image: x, environment: {A: '${UNSET:?}', B: $KEY}, volumes: ['$DATA:/x']}}"
    source = write_files(tmp_path, {MAIN: text, ".env": "KEY=hunter2\nOTHER=pa$word${"})
    assert "hunter2" not in repr(read_project(source, ["a"]))


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({MAIN: APP + "networks: {default: {name: $NOWHERE}}"}, "line 2: the variable NOWHERE is not set"),
        ({MAIN: APP + "name: '${A'"}, "line 2: `${` begins no valid variable"),
        ({MAIN: ON_BACK}, "line 1: network back: a service uses it, and `networks:` does not define it"),
        ({MAIN: APP + "networks: {default: {intenal: true}}"}, "line 2: network default: the key `intenal`"),
        ({MAIN: APP + "networks: {default: {internal: $K}}", ".env": "K=hunter2"}, "true or false is needed"),
        ({MAIN: APP, ".env": "A=1\nKEY='hunter2"}, ".env, line 2: this is not NAME=VALUE"),
        ({MAIN: APP + "include: ['oci://example.test/app']"}, "line 2: this file is on another machine"),
        ({MAIN: APP + f"include: [{MAIN}]"}, "includes itself"),
        ({MAIN: "services: {a: {extends: a}}"}, "line 1: service a is missing, or extends itself"),
        ({MAIN: f"{APP}---\n{APP}"}, "line 2: the file has several documents"),
        ({MAIN: "services:\n\tapp: {}"}, "line 2, character 1: a tab"),
        ({MAIN: "name: $A\n" + APP, ".env": "A=xx\n" + "A=$A$A\n" * 99}, "more than 1000000 values"),
        ({MAIN: "#" * MAX_FILE_BYTES + APP}, "is larger than 4 MB"),
        ({MAIN: "services: {a: {image: x, network: [back]}}"}, "line 1: the key `network` is unknown"),
        ({MAIN: APP + "networks: {default: {subnet: x}}"}, "line 2: network default: the key `subnet`"),
        (
            {
                MAIN: APP + "networks: {default: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}",
                OVERRIDE: "networks: {default: {ipam: {config: [{subnet: 'fd00::/64'}]}}}",
            },
            "line 1: an earlier file has another `ipam: config:`",
        ),
        ({MAIN: APP + "network: {}"}, "line 2: the key `network` is unknown"),
        ({MAIN: "services: {a: {image: x, depends_on: [dbb]}}"}, "line 1: service a needs dbb"),
        ({MAIN: "services: {a: {image: x, volumes: ['data:/d']}}"}, "`volumes:` does not define it"),
        ({MAIN: "services: {a: {image: x, depends_on: [b]}, b: {image: x, links: [a]}}"}, "each other"),
        ({MAIN: "services: {a: {networks: [default]}}"}, "service a has neither `image:` nor `build:`"),
        ({MAIN: 'services: {a: {extends: "b\\necho forged"}}'}, "service b echo forged is missing"),
        ({MAIN: ""}, "has no active service"),
        ({"other": ""}, "can't be read: No such file"),
    ],
)
def test_reader_refuses_unresolvable_project_and_says_where(tmp_path, files, message):
    with pytest.raises(ComposeError) as raised:
        describe_networks(write_files(tmp_path, files))
    assert message in raised.value.message
    assert "hunter2" not in str(raised.value)


def test_two_files_of_one_project_are_refused(tmp_path):
    source = write_files(tmp_path, {MAIN: APP, "more.yml": APP})
    assert len(read_projects([source, source], ["a"])) == 1
    with pytest.raises(ComposeError, match="another file is the project myshop"):
        read_projects([source, ComposeSource(source.folder / "more.yml")], ["a"])


WORDS = st.sampled_from(
    "default name external ipam config subnet labels networks extends service file path volumes links "  # noqa: SIM905
    "build context env_file secrets profiles depends_on type source driver a:b 10.0.0.0/31 ${".split()
)
VALUES = st.recursive(
    st.none() | WORDS, lambda inner: st.lists(inner) | st.dictionaries(WORDS, inner), max_leaves=6
)


@settings(max_examples=200, suppress_health_check=list(HealthCheck))
@given(service=st.dictionaries(WORDS, VALUES, max_size=2), network=st.dictionaries(WORDS, VALUES, max_size=1))
def test_values_of_any_shape_are_read_or_refused(tmp_path, service, network):
    text = json.dumps({"services": {"app": {"image": "x"} | service}, "networks": {"default": network}})
    with suppress(ComposeError):
        assert read_project(write_files(tmp_path, {MAIN: text}), ["a"]).name == "myshop"
