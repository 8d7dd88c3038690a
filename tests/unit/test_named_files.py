"""No message sends a user to a file that only a checkout has."""

from __future__ import annotations

import ast
import re
from pathlib import Path

from tests.unit.cli.execution.test_options import CONTEXT

from overweave.cli.commands.inventory import inventory_example
from overweave.cli.shell.entries import CATALOGUE_FILE
from overweave.inventory.load import load_piped_inventory

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src/overweave"
CHECKOUT_ONLY_PATH = re.compile(
    r"(?<![\w/.-])(?:(?:docs|scripts|playbooks|tests|benchmarks|vagrant|src)/[\w./-]*"
    r"|inventory/example\.yml|[\w-]+\.md\b|README|CHANGELOG)"
)
ALLOWED_MENTIONS = {
    # Its error says that --vagrant needs a checkout.
    ("cli/execution/fleet.py", "vagrant/Vagrantfile"),
    # The pattern that removes such names from the example.
    ("cli/commands/inventory.py", "docs/"),
}


def extract_string_literals(source):
    """The strings of a module, without its docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = (node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    return "\n".join(node.value for node in constants if isinstance(node.value, str))


def test_user_facing_text_mentions_no_repository_file_missing_from_installed_package():
    shown = {
        **{
            path: extract_string_literals(path.read_text())
            for path in (*PACKAGE.rglob("*.py"), *PACKAGE.glob("cli/playbooks/*.py"))
        },
        **{
            path: re.sub(r"(?m)^\s*(#|//).*", "", path.read_text())
            for path in PACKAGE.rglob("*")
            if path.is_file()
            and "__pycache__" not in path.parts
            and path.suffix != ".py"
            and path.name != "example.yml"
        },
        CATALOGUE_FILE: CATALOGUE_FILE.read_text().replace("\\n", " "),
    }
    assert {path.suffix for path in shown} >= {".py", ".sh", ".pl", ".j2", ".js", ".yml"}
    found = {
        (str(path.relative_to(PACKAGE)), name)
        for path, text in shown.items()
        for name in CHECKOUT_ONLY_PATH.findall(text)
    }
    assert found == ALLOWED_MENTIONS


def test_printed_example_inventory_keeps_all_settings_but_mentions_no_repository_paths(capsys):
    inventory_example(CONTEXT)
    printed = capsys.readouterr().out
    assert CHECKOUT_ONLY_PATH.findall(printed) == []
    assert load_piped_inventory(printed.encode()) == load_piped_inventory(
        (ROOT / "inventory/example.yml").read_bytes()
    )


def test_scanner_finds_repository_paths_in_string_literals_but_ignores_docstrings():
    source = '"""See docs/a.md."""\nraise E(f"{x}: see docs/b.md", hint="run scripts/setup; /usr/src/x")'
    assert sorted(CHECKOUT_ONLY_PATH.findall(extract_string_literals(source))) == [
        "docs/b.md",
        "scripts/setup",
    ]
