"""The agent needs nothing but Python 3.8."""

import ast
import subprocess
import sys
from pathlib import Path

import pytest
from tests.oldest_python import PYTHON

from overweave import agent
from overweave.remote.agent import bundle

MODULES = {path.stem: ast.parse(path.read_text()) for path in Path(agent.__file__).parent.glob("*.py")}
PROGRAMS = sorted(
    name for name in MODULES if any(getattr(n, "name", "") == "main" for n in MODULES[name].body)
)


@pytest.mark.parametrize("name", sorted(MODULES))
def test_a_module_imports_the_standard_library_and_the_agent_as_bundle_finds_it(name):
    for node in ast.walk(MODULES[name]):
        if isinstance(node, ast.ImportFrom) and node.level:
            assert (node.level, node.module in MODULES) == (1, True), ast.unparse(node)
        elif isinstance(node, ast.Import | ast.ImportFrom):
            names = [node.module] if isinstance(node, ast.ImportFrom) else [a.name for a in node.names]
            assert {name.partition(".")[0] for name in names} <= sys.stdlib_module_names


@pytest.mark.parametrize("name", sorted(MODULES))
def test_a_module_has_the_syntax_of_python_3_8(name):
    assert ast.parse(Path(agent.__file__).with_name(f"{name}.py").read_text(), feature_version=(3, 8))


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_loads_without_site_packages_up_to_its_main(name):
    """Without arguments it can't do anything."""
    ran = subprocess.run((PYTHON, "-I", "-S", "-"), input=bundle(name), capture_output=True, text=True)
    assert ran.stderr.splitlines()[-1].startswith("TypeError: main() missing"), ran.stderr
