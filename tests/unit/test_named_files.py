"""No message sends a user to a file that only a checkout has."""

from __future__ import annotations

import ast
import re
from pathlib import Path

from tests.unit.cli.test_options import CONTEXT

from overweave.cli import catalogue
from overweave.cli.inventory import inventory_example
from overweave.inventory.load import read_text

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src/overweave"
OF_CHECKOUT = re.compile(
    r"(?<![\w/.-])(?:(?:docs|scripts|playbooks|tests|benchmarks|vagrant|src)/[\w./-]*"
    r"|inventory/example\.yml|[\w-]+\.md\b|README|CHANGELOG)"
)
KNOWN = {
    # Its error says that --vagrant needs a checkout.
    ("cli/fleet.py", "vagrant/Vagrantfile"),
    # The pattern that removes such names from the example.
    ("cli/inventory.py", "docs/"),
}


def texts(source):
    """The strings of a module, without its docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = (node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    return "\n".join(node.value for node in constants if isinstance(node.value, str))


def test_no_message_help_or_template_names_one():
    shown = {
        **{
            path: texts(path.read_text())
            for path in (*PACKAGE.rglob("*.py"), *PACKAGE.glob("cli/playbooks/*.py"))
        },
        **{
            path: re.sub(r"(?m)^\s*(#|//).*", "", path.read_text())
            for path in (*PACKAGE.glob("core/templates/*"), *PACKAGE.glob("cli/report/page/*"))
            if path.is_file() and path.name != "example.yml"
        },
        catalogue.FILE: catalogue.FILE.read_text().replace("\\n", " "),
    }
    found = {
        (str(path.relative_to(PACKAGE)), name)
        for path, text in shown.items()
        for name in OF_CHECKOUT.findall(text)
    }
    assert found == KNOWN


def test_the_example_is_printed_whole_and_names_none(capsys):
    inventory_example(CONTEXT)
    printed = capsys.readouterr().out
    assert OF_CHECKOUT.findall(printed) == []
    assert read_text(printed.encode()) == read_text((ROOT / "inventory/example.yml").read_bytes())


def test_such_names_are_seen():
    source = '"""See docs/a.md."""\nraise E(f"{x}: see docs/b.md", hint="run scripts/setup; /usr/src/x")'
    assert sorted(OF_CHECKOUT.findall(texts(source))) == ["docs/b.md", "scripts/setup"]
