"""Hostile inventories: YAML bombs, oversized files and unusual values."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.command import change, query_script
from overweave.core.errors import InventoryError, OverweaveError, UsageError
from overweave.inventory.decode import SIZE_LIMIT
from overweave.inventory.hosts_option import choose_hosts, parse_host
from overweave.inventory.load import load_fleet, load_piped_inventory, parse_fleet

BILLION_LAUGHS = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n" + "".join(
    f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]\n" for n in range(1, 12)
)
HOSTILE_VALUES = [
    "a b",
    "a'b",
    'a"b',
    "a\nb",
    "$(id)",
    "`id`",
    "-oProxyCommand=id",
    "a;b",
    "\x1b[31m",
    "\u202e",
    "",
]


@pytest.mark.parametrize(
    "bomb",
    [
        BILLION_LAUGHS,
        BILLION_LAUGHS + "hosts: *a11\n",
        "x: &x {a: 1}\n" + "".join(f"x{n}: &x{n} {{<<: *x}}\n" for n in range(2000)) + "hosts: *x\n",
        "hosts: [" + "[" * 5000,
        "? " * 5000 + "x",
        "hosts: {a: " + "9" * 100_000 + "}",
        f"hosts: {{a: {{port: {'9' * 10_000}}}}}",
        "hosts: {" + ", ".join(f"h{n}: {{address: x}}" for n in range(3000)) + "}",
    ],
    ids=["laughs", "laughing hosts", "merges", "depth", "keys", "number", "port", "twins"],
)
def test_yaml_bomb_fails_quickly_with_short_error(bomb):
    started = time.monotonic()
    with pytest.raises(OverweaveError) as caught:
        parse_fleet(bomb)
    assert len(str(caught.value)) < 400
    assert time.monotonic() - started < 20


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b"x" * (SIZE_LIMIT + 1), "is larger than 64 MB, which no inventory is"),
        (b"# remark\n" * 1_000_000, "is larger than 8 million characters, which no inventory is"),
        (BILLION_LAUGHS.encode(), "has more than 1000000 values, which no inventory has"),
        (b"[" + b"[]," * 4_000_001 + b"[]]", "has more than 4000000 values, which no inventory has"),
        (b"[" * 1_000_000, "has values in one another more than 100 levels deep"),
        (b'{"hosts": ' * 200_000, "has values in one another more than 100 levels deep"),
        (b"hosts: " + b"[" * 100_000, "has values in one another more than 100 levels deep"),
        (
            b"\n".join(b" " * n + b"a:" for n in range(102)),
            "has values in one another more than 100 levels deep",
        ),
    ],
    ids=["bytes", "characters", "laughs", "values", "brackets", "objects", "yaml", "indents"],
)
def test_oversized_or_deep_inventory_error_names_limit(data, said):
    with pytest.raises(InventoryError) as caught:
        load_piped_inventory(data)
    assert caught.value.message == f"standard input: {said}"


def test_endless_inventory_file_is_refused(tmp_path):
    path = tmp_path / "x.yml"
    path.symlink_to("/dev/zero")
    with pytest.raises(InventoryError, match="is larger than 64 MB, which no inventory is"):
        load_fleet(path)


MEMORY_LIMITED_LOADER = """
import resource, sys
resource.setrlimit(resource.RLIMIT_AS, (2 << 30, 2 << 30))
from overweave.inventory.load import load_piped_inventory
print(len(load_piped_inventory(sys.stdin.buffer.read()).choose(()).hosts))
"""
MANY_HOST_NAMES = [f"web{number}" for number in range(10_000)]
VARIABLES = {f"some_setting_number_{number}": "x" * 30 for number in range(50)}


@pytest.mark.parametrize(
    "text",
    [
        "hosts:\n"
        + "".join(
            f"  {name}:\n    address: {name}.example.org\n    port: 2222\n" for name in MANY_HOST_NAMES
        ),
        json.dumps({"hosts": {name: {"address": f"{name}.example.org"} for name in MANY_HOST_NAMES}}),
        json.dumps(
            {
                "_meta": {"hostvars": dict.fromkeys(MANY_HOST_NAMES, VARIABLES)},
                "all": {"hosts": MANY_HOST_NAMES},
            },
            indent=4,
        ),
        "".join(f'{{"Name": "{name}", "DockerEndpoint": "ssh://{name}"}}\n' for name in MANY_HOST_NAMES),
        "\n".join(MANY_HOST_NAMES),
    ],
    ids=["yaml", "json", "ansible", "docker", "list"],
)
def test_ten_thousand_hosts_fit_into_two_gigabytes(text):
    ran = subprocess.run(
        [sys.executable, "-c", MEMORY_LIMITED_LOADER], input=text.encode(), capture_output=True, check=False
    )
    assert (ran.stderr, ran.stdout) == (b"", b"10000\n")


@pytest.mark.parametrize("odd", HOSTILE_VALUES)
@pytest.mark.parametrize(
    "text",
    [
        "hosts: {%s: }",
        "hosts: {a: {address: %s}}",
        "hosts: {a: {advertise: %s}}",
        "hosts: {a: }\nnetwork: {name: %s}",
        "hosts: {a: }\nnetwork: {subnet: %s}",
        "hosts: {a: }\nstore: {image: %s}",
        "hosts: {a: }\nimages: {probe: %s}",
        "hosts: {a: }\nimages: {archives: {%s: x.tar}}",
    ],
)
def test_hostile_values_are_refused_except_as_ssh_address(text, odd):
    quoted = '"' + "".join(f"\\u{ord(c):04x}" for c in odd) + '"'
    try:
        fleet = parse_fleet(text % quoted)
    except InventoryError:
        return
    # An ssh address may be any word; it is never a word of a shell.
    assert fleet.hosts[0].access.address == odd
    assert not re.search(r"\s|,|@", odd)


@pytest.mark.parametrize("key", ["key", "known_hosts"])
@pytest.mark.parametrize("odd", ["with space", "'quotes' \"too\"", "line\nbreak", "ünï", "-dash", "$(id)"])
def test_inventory_paths_accept_special_characters(tmp_path, key, odd):
    quoted = '"' + "".join(f"\\u{ord(c):04x}" for c in odd) + '"'
    fleet = parse_fleet(f"hosts: {{a: {{{key}: {quoted}}}}}\nimages: {{archives: {{x: {quoted}}}}}", tmp_path)
    assert getattr(fleet.hosts[0].access, key) == tmp_path / odd
    assert fleet.images.archives["x"].path == tmp_path / odd


@given(st.text(st.characters(codec=None), max_size=30) | st.sampled_from(HOSTILE_VALUES))
def test_arbitrary_host_argument_gives_host_or_usage_error(text):
    try:
        hosts = choose_hosts([text], None).hosts
    except UsageError:
        return
    assert hosts[0] == parse_host(text)
    assert not any(c.isspace() for c in hosts[0].name)


WORDS = st.lists(st.text(st.characters(codec="utf-8", exclude_characters="\0"), max_size=12), max_size=4)


@given(WORDS)
def test_arguments_survive_nested_shell_quoting(words):
    """As on a host: a login shell, sudo's words, and the script's own shell."""
    script = query_script('for word in "$@"; do printf "%s\\0" "$word"; done', *words)
    line = f"exec {change('env', '--', *script.words).to_shell_line()}"
    for shell in (["sh", "-c", line], ["bash", "-c", line], ["sh", "-c", f"sh -c {shlex.quote(line)}"]):
        out = subprocess.run(shell, capture_output=True, check=True).stdout.decode()
        assert out.split("\0")[:-1] == words
