"""What Overweave assumes of Docker's insides has one place, and a case in the lab's list."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest
from tests.lab import docker_insides as listed

from overweave.agent.model import docker_insides

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src/overweave"
CASES = [*listed.ON_EVERY_ENGINE, *listed.WITH_DEFAULT_SETTINGS, *listed.WITH_NFTABLES_AND_CONTAINERD_INSIDE]
INSIDE = re.compile(
    r"/run/(docker[/.](?!sock)|containerd)|/var/lib/(docker|containerd)\b|docker/key\.json|/engine-id"
    r"|config\.v2|hostconfig\.json|local-kv|metadata\.db|swarm/(docker-state|certificates|raft|worker)"
    r"|ingress[-_]sbox|\blb_|DOCKER-[A-Z]|docker-(bridges|overlay|lb-)|\bvx-|127\.0\.0\.11"
    r"|^(docker0|docker_gwbridge|br0|lb-|gateway_|DOCKER)$|(network|-f) docker_gwbridge"
)
"""Messages may name a bridge, but no code compares with one."""
EXCEPTIONS = {
    # These are installed on hosts as they are, or run there when nothing else of ours does.
    "network/guard/guard.sh",
    "network/units/finish-boot.sh",
    "remote/take-back.sh",
    "remote/undo-made.sh",
    "remote/overlay-namespaces.sh",
    # It tells users about an upgrade.
    "checks/preflight/advisories.txt",
}


def list_texts(path):
    """Return the strings of a module but its docstrings, or the lines of a script but its comments."""
    if path.suffix != ".py":
        return [line for line in path.read_text().splitlines() if not line.lstrip().startswith("#")]
    nodes = list(ast.walk(ast.parse(path.read_text())))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = (node.value for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    return [value for value in constants if isinstance(value, str)]


def test_no_other_file_spells_out_dockers_insides():
    paths = [*SOURCE.rglob("*"), *(ROOT / "playbooks").glob("*.py")]
    found = {
        str(path.relative_to(ROOT)).removeprefix("src/overweave/"): match[0]
        for path in paths
        if path.suffix in (".py", ".sh", ".j2", ".txt")
        and path != Path(docker_insides.__file__)
        and not path.is_relative_to(SOURCE / "lab")
        for text in list_texts(path)
        if (match := INSIDE.search(text))
    }
    assert {name: text for name, text in found.items() if name not in EXCEPTIONS} == {}
    assert EXCEPTIONS - found.keys() == set()


def test_each_constant_has_a_case():
    named = {name for case in CASES if ":" not in case for name in case.split(", ")}
    assert named == {name for name in vars(docker_insides) if name.isupper()}


def test_each_other_case_names_a_file():
    assert [case for case in CASES if ":" in case and not (SOURCE / case.split(":")[0]).is_file()] == []


@pytest.mark.parametrize("source", listed.TEXTS)
def test_listed_texts_are_those_that_the_code_looks_for(source):
    # A pattern may take the first letter in either case.
    code = re.sub(r"\[[A-Z][a-z]\]", "", (SOURCE / source).read_text())
    assert [text for text in listed.TEXTS[source] if text not in code] == []
