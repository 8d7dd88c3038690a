"""Tests that an inventory's format is detected from its content, whatever the encoding and line endings."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

import jsonschema
import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.errors import InventoryError, UsageError
from overweave.core.model import Access, Host
from overweave.inventory.decode import decode_text
from overweave.inventory.load import load_fleet, load_inventory_file, load_piped_inventory, parse_fleet
from overweave.inventory.schema import build_json_schema
from overweave.inventory.yaml_text import find_host_lines

EXAMPLE = Path(__file__).parents[3] / "inventory/example.yml"
EXPECTED_HOSTS = (Host("web1", Access("192.0.2.11", "ops", 2222)), Host("web2", Access("192.0.2.12")))
NATIVE_YAML = """\
# Büro
hosts:
  web1:
    address: 192.0.2.11
    user: ops
    port: 2222
  web2: {address: 192.0.2.12}
"""
NATIVE_JSON = json.dumps(
    {
        "hosts": {
            "web1": {"address": "192.0.2.11", "user": "ops", "port": 2222},
            "web2": {"address": "192.0.2.12"},
        }
    },
    indent=1,
)
ANSIBLE = json.dumps(
    {
        "_meta": {
            "hostvars": {
                "web1": {"ansible_host": "192.0.2.11", "ansible_user": "ops", "ansible_port": 2222},
                "web2": {"ansible_host": "192.0.2.12"},
            }
        },
        "all": {"hosts": ["web1", "web2"]},
    },
    indent=4,
)
SSH = (
    "# Büro\nHost web1\n  HostName 192.0.2.11\n  User ops\n  Port 2222\n\nHost web2\n  HostName 192.0.2.12\n"
)
CONTEXTS = (
    '{"Current":true,"Description":"Büro","DockerEndpoint":"unix:///var/run/docker.sock","Name":"default"}\n'
    '{"Current":false,"Description":"","DockerEndpoint":"ssh://ops@192.0.2.11:2222","Name":"web1"}\n'
    '{"Current":false,"Description":"","DockerEndpoint":"ssh://192.0.2.12","Name":"web2"}\n'
)
INSPECTED_CONTEXTS = json.dumps(
    [
        {
            "Name": "web1",
            "Endpoints": {"docker": {"Host": "ssh://ops@192.0.2.11:2222", "SkipTLSVerify": False}},
        },
        {"Name": "web2", "Endpoints": {"docker": {"Host": "ssh://192.0.2.12"}}},
    ]
)
FORMATS = {
    "own": NATIVE_YAML,
    "json": NATIVE_JSON,
    "ansible": ANSIBLE,
    "ssh": SSH,
    "contexts": CONTEXTS,
    "inspected": INSPECTED_CONTEXTS,
}
HOST_LIST_TEXT = "# Büro\nweb1\n\nssh://ops@192.0.2.2:2222/  # the other\n[fe80::1]\n"
LISTED_HOSTS = (
    Host("web1", Access("web1")),
    Host("192.0.2.2", Access("192.0.2.2", "ops", 2222)),
    Host("fe80::1", Access("fe80::1")),
)
FILE_ENCODERS = {
    "plain": str.encode,
    "with a byte-order mark": lambda text: text.encode("utf-8-sig"),
    "by PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16 without a mark": lambda text: text.encode("utf-16-le"),
    "on Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "on an old Mac": lambda text: text.replace("\n", "\r").encode(),
    "without a last line end": lambda text: text.rstrip("\n").encode(),
    "with blanks at line ends": lambda text: text.replace("\n", " \t\n").encode(),
    "behind a title": lambda text: ("\n \t\n" + text).encode(),
}


@pytest.mark.parametrize("how", FILE_ENCODERS)
@pytest.mark.parametrize("name", [*FORMATS, "list"])
def test_every_format_is_read_across_encodings_and_line_endings(name, how, tmp_path):
    text, hosts = (HOST_LIST_TEXT, LISTED_HOSTS) if name == "list" else (FORMATS[name], EXPECTED_HOSTS)
    file = tmp_path / "hosts"
    file.write_bytes(FILE_ENCODERS[how](text))
    assert load_fleet(file).hosts == hosts
    assert load_piped_inventory(file.read_bytes()).choose(()).hosts == hosts


@pytest.mark.parametrize(
    "text",
    [
        "web1,web2, web3",
        "web[1-3]",
        "web[1,2-3]\n",
        "web1,\nweb2,\nweb3\n",
        "'web1';\n'web2';\n'web3';\n",
    ],
)
def test_host_list_accepts_ranges_commas_quotes_and_semicolons(text):
    assert parse_fleet(text).names == ("web1", "web2", "web3")


def test_enum_values_are_case_insensitive():
    fleet = parse_fleet("{hosts: [a], backend: Swarm, networks: {lan: {driver: ' Bridge '}}}")
    assert (fleet.backend, (fleet.networks or ())[0].driver) == ("swarm", "bridge")


@pytest.mark.parametrize("text", [NATIVE_JSON, ANSIBLE, INSPECTED_CONTEXTS])
def test_json_accepts_tabs_and_what_is_also_yaml(text):
    tabs = text.replace("    ", "\t").replace("\n ", "\n\t")
    assert parse_fleet(tabs).hosts == EXPECTED_HOSTS
    assert parse_fleet(f"# mine\n{text} # end").hosts == EXPECTED_HOSTS
    assert parse_fleet(text.replace("}", ",}").replace(",,", ",")).hosts == EXPECTED_HOSTS


def test_invalid_utf8_and_nul_are_reported_with_position():
    with pytest.raises(InventoryError) as caught:
        decode_text(b"web1\n# M\xfcnchen\n")
    assert str(caught.value) == (
        "line 2, character 4: byte 0xfc is not UTF-8\n"
        "  -> save the file as UTF-8; `iconv -f WINDOWS-1252 -t UTF-8 FILE` converts one from Windows"
    )
    with pytest.raises(InventoryError, match="line 2 has a NUL character: this is not a text file"):
        decode_text(b"hosts:\n  a\0b:")


@pytest.mark.parametrize("between", ["\n", "# remark\n\n", " \t\n", "\r\n"])
def test_many_leading_blank_or_comment_lines_do_not_hang_parser(between):
    """The parser used to hang on as few as 30 such lines."""
    assert parse_fleet(between * 10_000 + "hosts: [web1]\n").names == ("web1",)


AMBIGUOUS_SCALARS_YAML = """\
hosts:
  no: {port: 0022}
  1:
  null: {zone: 010}
store:
  backup: {every: 23:30}
networks:
  shop:
    driver: bridge
    labels:
      version: 1.10
      room: 0125
      opens: 12:30
      critical: true
      country: no
      tilde: ~
      none:
      day: 2026-01-02
      note: |
        two

        lines
"""


def test_yaml_strings_are_not_coerced_and_numbers_are_decimal():
    fleet = parse_fleet(AMBIGUOUS_SCALARS_YAML)
    assert (fleet.networks or ())[0].labels == {
        "version": "1.10",
        "room": "0125",
        "opens": "12:30",
        "critical": "true",
        "country": "no",
        "tilde": "~",
        "none": "",
        "day": "2026-01-02",
        "note": "two\n\nlines\n",
    }
    assert (fleet.names, fleet.hosts[0].access.port, fleet.hosts[2].zone) == (("no", "1", "null"), 22, "010")
    assert fleet.store.backup.every == "23:30"


def test_json_numbers_and_booleans_in_labels_become_strings_exactly_as_written():
    labels = '{"version": 1.10, "big": 10000000000000000000000001, "is": true, "team": "\\ud83d\\ude80 web"}'
    text = f'{{"hosts": {{"a": {{}}}}, "networks": {{"shop": {{"driver": "bridge", "labels": {labels}}}}}}}'
    assert (parse_fleet(text).networks or ())[0].labels == {
        "version": "1.10",
        "big": "10000000000000000000000001",
        "is": "true",
        "team": "\U0001f680 web",
    }


def test_options_passed_to_cluster_store_keep_yaml_booleans_numbers_and_nulls():
    options = (
        "{leave_on_terminate: yes, log_level: warn, port: 25, rate: 1.5, id: '25', none: ~, in: [off, 0125]}"
    )
    assert parse_fleet(f"hosts: [a]\nstore: {{options: {options}}}").store.options == {
        "leave_on_terminate": True,
        "log_level": "warn",
        "port": 25,
        "rate": 1.5,
        "id": "25",
        "none": None,
        "in": [False, "0125"],
    }


def test_alias_stands_for_the_latest_anchor_of_its_name():
    fleet = parse_fleet("hosts: {a: {user: &u one}, b: {user: *u}, c: {user: &u two}, d: {user: *u}}")
    assert [host.access.user for host in fleet.hosts] == ["one", "one", "two", "two"]


def test_empty_section_equals_omitted_section():
    assert parse_fleet(
        "hosts: {a: {user: ~}}\nstore:\n  # kind: etcd\nnetworks:\nssh: null\n"
    ) == parse_fleet("hosts: [a]")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (
            "hosts:\n  web1:\n    address: 192.0.2\u00a0.11\n",
            "line 3: hosts.web1.address: '192.0.2 .11': character 8 is a "
            "no-break space (U+00A0); type a plain one",
        ),
        (
            "hosts:\n  web1:\n    user:\u00a0ops\n    port: 22\n",
            "line 3, character 10: a no-break space (U+00A0), which YAML does not take there"
            "\n  -> type a plain one",
        ),
        (
            "hosts:\n  web1:\n\tport: 22\n",
            "line 3, character 1: a tab (U+0009), which YAML does not take there\n  -> indent with blanks",
        ),
        (
            "hosts: {a: {user: \uff4fps}}",
            "line 1: hosts.a.user: '\uff4fps': character 1 is a "
            "fullwidth latin small letter o (U+FF4F); type a plain one",
        ),
        (
            "web1 web2\n",
            "line 1: 'web1 web2' is neither a host nor a key with its value"
            "\n  -> write one host in each line, or an inventory with `hosts:`; see `overweave "
            "inventory-example`",
        ),
        (
            "hosts:\n  web1:\n    port:22\n",
            "line 2: hosts.web1: must be a mapping, not 'port:22'"
            "\n  -> put a colon and a space after the key: `port: 22`",
        ),
        (
            "hosts:\n  web1: {user: ops,port:22}\n",
            "line 2: hosts.web1.port:22: unknown key\n  -> put a colon and a space after the key: `port: 22`",
        ),
        (
            "hosts:\n  web1:\n    address: 192.0.2.011\n",
            "line 3: hosts.web1.address: '192.0.2.011' is no IPv4 address; "
            "its numbers go from 0 to 255, without zeros in front",
        ),
        (
            "\nNAME   DESCRIPTION   DOCKER ENDPOINT   ERROR\nweb1         ssh://ops@192.0.2.11\n",
            "is the table that `docker context ls` prints for people"
            "\n  -> take what it prints for programs: docker context ls --format '{{json .}}'",
        ),
        (
            "web1\nweb2,192.0.2.12\n",
            "line 2: 'web2,192.0.2.12' is no address such as 10.0.0.11 or web1.example.org:2222",
        ),
        (
            "\x1b[1mweb1\n",
            "line 1: '[1mweb1': character 1 is an escape character (U+001B); type a plain one",
        ),
        ("hosts: {}", "line 1: hosts: is empty"),
        (
            "hosts:\n  web1: 192.0.2.11\n",
            "line 2: hosts.web1: must be a mapping, not '192.0.2.11'\n  -> write it as {address: 192.0.2.11}",
        ),
        (
            '{"hosts": {"a": {"port" 22}}}',
            "line 1: not JSON: Expecting ':' delimiter\n  -> correct that line, or the one above",
        ),
        ('// mine\n{"hosts": ["a"]}', "line 1: JSON has no comments\n  -> remove them"),
        ('{"hosts":\n{"a": {"zone": 1 /* old */}}}', "line 2: JSON has no comments\n  -> remove them"),
        (
            CONTEXTS + '{"Name" "b"}',
            "line 4: not JSON: Expecting ':' delimiter\n  -> correct that line, or the one above",
        ),
        (
            f"```yaml\n{NATIVE_YAML}```\n",
            "is between the marks of a code block\n  -> remove its first and its last line",
        ),
        ('{"hosts": {"a": {}, "a": {}}}', "'a' is given twice\n  -> keep one of them"),
        (
            CONTEXTS.splitlines()[0],
            "no context has an engine that is reached by ssh\n"
            "  -> `docker context ls` shows their addresses, which must begin with ssh://",
        ),
        (
            CONTEXTS.replace("2222", "99999"),
            "hosts.web1: 'ssh://ops@192.0.2.11:99999' is no address of an engine: Port out of range 0-65535",
        ),
        ('[{"Name": null, "DockerEndpoint": "ssh://a"}]', "context 1 has no name"),
        (
            '{"Name": "a", "DockerEndpoint": "ssh://a"}\n{"Name": "b"}',
            "hosts.b: has neither `DockerEndpoint` nor `Endpoints`",
        ),
        (" \n", "is empty\n  -> an inventory has at least `hosts:`; see `overweave inventory-example`"),
    ],
)
def test_malformed_inventory_is_reported_with_file_and_position(text, said, tmp_path):
    file = tmp_path / "hosts"
    file.write_text(text)
    with pytest.raises(UsageError) as caught:
        load_fleet(file)
    assert str(caught.value) == f"{file}: {said}" + (
        "" if "\n  -> " in said else "\n  -> see `overweave inventory-example`"
    )


def test_whitespace_around_values_is_stripped():
    text = json.dumps(
        {"hosts": {"web1": {"address": "192.0.2.11\u00a0", "user": " ops ", "zone": "rack1\t"}}}
    )
    assert parse_fleet(text).hosts == (Host("web1", Access("192.0.2.11", "ops"), zone="rack1"),)


def test_port_in_address_overrides_default_ssh_port():
    fleet = parse_fleet("{ssh: {port: 22}, hosts: {web1: {address: '127.0.0.1:2222'}, web2: }}")
    assert [host.access.port for host in fleet.hosts] == [2222, 22]


@pytest.mark.parametrize("name", ["büro1", "zu\u0308rich", "東京1", "a" * 253, "web_1.example.org", "1"])
def test_unusual_valid_host_names_are_accepted_in_inventory_and_on_command_line(name):
    assert parse_fleet(json.dumps({"hosts": {name: {}}})).names == (name,)
    assert load_piped_inventory(name.encode()).choose((name,)).names == (name,)


@pytest.mark.parametrize("name", ["a" * 254, "-a", "a;b", "$(id)", "a\u200bb", "a/b"])
def test_invalid_host_names_are_rejected_in_inventory_and_on_command_line(name):
    with pytest.raises(UsageError):
        parse_fleet(json.dumps({"hosts": {name: {}}}))
    with pytest.raises(UsageError):
        load_piped_inventory(b"web1").choose((name,))


def test_line_numbers_of_host_are_found_in_own_yaml_format_but_not_in_other_formats():
    assert find_host_lines(NATIVE_YAML, "web1") == (3, 6, False)
    assert [find_host_lines(text, "web1") for text in (ANSIBLE, SSH, CONTEXTS, HOST_LIST_TEXT)] == [None] * 4


def test_same_machine_under_two_names_is_refused(tmp_path):
    """Otherwise the machine would wait for itself."""
    file = tmp_path / "hosts.yml"
    file.write_text("hosts:\n  master: {address: 192.0.2.11, port: 22}\n  nfs: {address: 192.0.2.11}\n")
    with pytest.raises(UsageError) as caught:
        load_fleet(file)
    assert str(caught.value) == (
        "master and nfs are one machine: both are 192.0.2.11 port 22\n  -> leave one of them out"
    )
    assert load_inventory_file(file).choose(["nfs"]).names == ("nfs",)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
)


@given(JSON, JSON, JSON)
def test_arbitrary_ansible_or_docker_context_json_parses_or_raises_usage_error(one, two, three):
    for data in (
        one,
        {"hosts": one, "groups": two, "ssh": three},
        {"_meta": one, "all": two},
        {"_meta": {"hostvars": {"a": one}}, "all": {"hosts": ["a", two], "children": three, "vars": one}},
        [{"Name": one, "Endpoints": two, "DockerEndpoint": three}],
        {"Name": one, "Endpoints": {"docker": {"Host": two}}},
    ):
        with suppress(UsageError):
            parse_fleet(json.dumps(data))


def test_schema_accepts_example_and_rejects_unknown_keys():
    inventory_schema = build_json_schema()
    jsonschema.Draft202012Validator.check_schema(inventory_schema)
    example = yaml.safe_load(EXAMPLE.read_text())
    jsonschema.validate(example, inventory_schema)
    plain = {"hosts": {"a": {}}, "networks": {"b": {"driver": "bridge", "labels": {"n": 1, "yes": True}}}}
    jsonschema.validate(plain, inventory_schema)
    for wrong in ({"hosts": {}}, {"hosts": {"a": {"adress": "x"}}}, example | {"netwrok": {}}):
        with pytest.raises(jsonschema.ValidationError):
            jsonschema.validate(wrong, inventory_schema)


@pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"])
@pytest.mark.parametrize(
    ("data", "position"),
    [
        (b"\xff", "line 1, character 1"),
        (b"a\xc3\xa9bc\xff", "line 1, character 5"),
        (b"web1\r\nw\xff", "line 2, character 2"),
        (b"web1\rw\xff", "line 2, character 2"),
    ],
)
def test_decode_error_position_allows_for_byte_order_mark_and_line_ends(mark, data, position):
    with pytest.raises(InventoryError, match=f"^{position}: byte 0xff "):
        decode_text(mark + data)
