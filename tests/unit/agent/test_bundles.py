"""The agent needs nothing but Python 3.8."""

import ast
import subprocess
import sys
from importlib.util import resolve_name
from pathlib import Path

import pytest
from tests.oldest_python import PYTHON
from tests.unit.test_layers import walk_run_time_code

from overweave import agent
from overweave.remote.agent import AGENT_IMPORT, bundle_program

ROOT = Path(agent.__file__).parent
SOURCES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts): path.read_text() for path in ROOT.rglob("*.py")
}
PROGRAMS = sorted(
    name.removesuffix(".main").rpartition(".")[2]
    for name, source in SOURCES.items()
    if "\ndef main(" in source
)


def test_agent_modules_with_a_main_function_have_unique_program_names():
    assert {"check", "monitor", "routed", "bench"} <= set(PROGRAMS)
    assert len(PROGRAMS) == len(set(PROGRAMS))


@pytest.mark.parametrize("name", sorted(SOURCES))
def test_agent_module_imports_only_stdlib_and_bundled_modules(name):
    folder = name.rpartition(".")[0]
    bundled = {f"{other or folder}.{module}" for other, module in AGENT_IMPORT.findall(SOURCES[name])}
    assert bundled <= SOURCES.keys()
    tree = ast.parse(SOURCES[name])
    at_run_time = set(walk_run_time_code(tree))
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            assert {alias.name.partition(".")[0] for alias in node.names} <= sys.stdlib_module_names
        elif isinstance(node, ast.ImportFrom):
            imported = resolve_name("." * node.level + (node.module or ""), f"overweave.agent.{folder}")
            if imported.partition(".")[0] not in sys.stdlib_module_names:
                available = bundled if node in at_run_time else SOURCES
                assert imported in {f"overweave.agent.{module}" for module in available}, ast.unparse(node)


@pytest.mark.parametrize("name", sorted(SOURCES))
def test_agent_module_parses_as_python_3_8(name):
    assert ast.parse(SOURCES[name], feature_version=(3, 8))


@pytest.mark.parametrize("name", PROGRAMS)
def test_bundled_program_reaches_main_without_site_packages(name):
    """The program gets no arguments, so it fails before it can do anything."""
    ran = subprocess.run(
        (PYTHON, "-I", "-S", "-"), input=bundle_program(name), capture_output=True, text=True
    )
    assert ran.stderr.splitlines()[-1].startswith("TypeError: main() missing"), ran.stderr


@pytest.mark.parametrize("name", ["proof", "syn_probe", "fleet_socket"])
def test_program_that_asks_no_engine_starts_without_the_slowest_libraries(name):
    modules = bundle_program(name).rpartition("sys.exit(")[0]
    program = f"{modules}print(*sys.modules)"
    loaded = subprocess.check_output((PYTHON, "-I", "-S", "-"), input=program, text=True).split()
    assert {"email", "http.client", "ssl"}.isdisjoint(loaded)
