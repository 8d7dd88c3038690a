"""Each request that the source sends is one that its program serves.

mypy checks a request's arguments and answer. It also accepts any other function with the right first
parameter, which would fail only on a host.
"""

import ast
import inspect
import subprocess
import sys
from functools import cache
from importlib import import_module
from pathlib import Path

import pytest
from tests.unit.agent.test_bundles import PROGRAMS, SOURCES
from tests.unit.test_layers import walk_run_time_code

import overweave
from overweave.agent.check.survey import YOUNG_SECONDS
from overweave.agent.project import main as project_program
from overweave.agent.project.views import VIEWS
from overweave.checks.probing.answers import build_answer_decoder
from overweave.checks.probing.check_probes import MAX_RETRY_SECONDS
from overweave.remote.agent import AGENT_PACKAGE, find_program_module

ROOT = Path(overweave.__file__).parent
PROJECT_REQUESTS = (*project_program.UNLOCKED, *project_program.WAITING, *project_program.WRITING)


def find_handler(module):
    """Return the class of a module that names a program, or None."""
    own = (value for value in vars(module).values() if getattr(value, "__module__", "") == module.__name__)
    return next((value for value in own if inspect.isclass(value) and hasattr(value, "PROGRAM")), None)


def import_program(name):
    return import_module(f"{AGENT_PACKAGE}.{find_program_module(name)}")


HANDLERS = {
    name: find_handler(import_program(name))
    for name in PROGRAMS
    if "serve_requests(" in SOURCES[find_program_module(name)]
}


def list_served_requests(handler):
    """Return a handler's public methods, and the declarations that they implement."""
    members = (member for kind in handler.__mro__ for member in vars(kind).items())
    return {value for name, value in members if inspect.isfunction(value) and not name.startswith("_")}


def iter_used_values(tree):
    """Yield what a module imports from the agent, and each attribute of those that it names."""
    imported = {}
    for node in walk_run_time_code(tree):
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith(AGENT_PACKAGE):
            for alias in node.names:
                module = __import__(node.module, fromlist=[alias.name])
                imported[alias.asname or alias.name] = getattr(module, alias.name)
    yield from imported.values()
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in imported:
            yield getattr(imported[node.value.id], node.attr, None)


@cache
def find_used_functions():
    """Return the agent's functions and methods that the rest of the source names, each with a file."""
    used = {}
    for path in ROOT.rglob("*.py"):
        if not path.is_relative_to(ROOT / "agent") and AGENT_PACKAGE in (text := path.read_text()):
            functions = filter(inspect.isfunction, iter_used_values(ast.parse(text)))
            used.update(dict.fromkeys(functions, str(path.relative_to(ROOT))))
    return used


def get_receiver_name(function):
    """Return the name of the class of a function's first parameter."""
    first = next(iter(inspect.signature(function).parameters.values()), None)
    if first is None:
        return ""
    return function.__qualname__.partition(".")[0] if first.name == "self" else first.annotation


def find_sent_requests(*receivers):
    """Return the used functions that take one of these classes first. Its instances exist only on hosts."""
    return {
        used: path for used, path in find_used_functions().items() if get_receiver_name(used) in receivers
    }


def describe_unlisted(sent, listed):
    return [f"{path} sends {request.__qualname__}" for request, path in sent.items() if request not in listed]


def test_program_for_projects_lists_each_request_that_is_sent():
    unlisted = describe_unlisted(find_sent_requests("HostProject"), PROJECT_REQUESTS)
    assert unlisted == [], "add them to UNLOCKED, WAITING or WRITING in agent/project/main.py"


def test_each_listed_request_for_projects_is_sent():
    sent = find_sent_requests("HostProject")
    assert [request.__name__ for request in PROJECT_REQUESTS if request not in sent] == []


def test_requests_for_projects_are_listed_once_under_distinct_names():
    names = [request.__name__ for request in PROJECT_REQUESTS]
    assert [name for name in names if names.count(name) > 1] == []
    assert set(project_program.INSPECTING) <= set(PROJECT_REQUESTS)


def test_small_program_serves_only_requests_that_need_no_lock():
    assert set(VIEWS) <= set(project_program.UNLOCKED) - set(project_program.INSPECTING)


@pytest.mark.parametrize("program", HANDLERS)
def test_handler_names_the_program_that_serves_it(program):
    assert program == HANDLERS[program].PROGRAM


@pytest.mark.parametrize("program", HANDLERS)
def test_requests_that_are_sent_are_the_public_methods_of_the_handler(program):
    handler = HANDLERS[program]
    served = list_served_requests(handler)
    sent = find_sent_requests(*(kind.__name__ for kind in handler.__mro__ if hasattr(kind, "PROGRAM")))
    assert describe_unlisted(sent, served) == [], f"make them public methods of {handler.__name__}"
    assert {request.__name__ for request in sent} == {request.__name__ for request in served}


@pytest.mark.parametrize("program", HANDLERS)
def test_each_answer_has_a_type_that_can_be_decoded(program):
    assert all(map(build_answer_decoder, list_served_requests(HANDLERS[program])))


def test_sending_probes_does_not_load_the_program_that_makes_them():
    script = "import sys, overweave.checks.probing.check_probes; print(*sys.modules)"
    loaded = subprocess.check_output((sys.executable, "-c", script), text=True).split()
    assert f"{AGENT_PACKAGE}.check.requests" in loaded
    assert {f"{AGENT_PACKAGE}.check.{name}" for name in ("main", "rounds", "survey")}.isdisjoint(loaded)


def test_probes_are_retried_for_twice_the_time_that_a_container_is_young():
    assert MAX_RETRY_SECONDS == 2 * YOUNG_SECONDS
