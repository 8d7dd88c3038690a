"""Imports go one way: the first four rules of the architecture, read off the source."""

from __future__ import annotations

import ast
import re
import sys
from collections import defaultdict
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "src" / "overweave"

LAYERS = (
    {"agent"},
    {"core"},
    {"inventory", "remote", "lab"},
    {"fleet"},
    {"network"},
    {"checks"},
    {"deploy"},
    {"traffic"},
    {"backends"},
    {"projects"},
    {"operations"},
    {"cli"},
)
"""Bottom to top: a folder imports from those below it, and never from one beside it."""
FLEET_ORDER = "session layers converge address_use fault places interface step_context networks network_gaps"
NETWORK_ORDER = (
    "underlay engines planning base_backend driver units guard_script required_ports tunnel firewall guard"
)
CHECKS_ORDER = (
    "probing preflight status gather gather_details traffic_stops doctor proof validate check watch"
)
PROJECT_PROGRAM_ORDER = """
    base containers files images data addresses comparison readiness health visits holds releases survey
    inspection services one_offs adoption leaving views main
"""
PROJECTS_ORDER = """
    backups survey reading shipping addresses steps releases images data hosts visits adoption planning
    check change daily
"""
ORDERS = {
    "fleet": FLEET_ORDER,
    "network": NETWORK_ORDER,
    "checks": CHECKS_ORDER,
    "agent/project": PROJECT_PROGRAM_ORDER,
    "projects": PROJECTS_ORDER,
}
"""The packages whose parts have an order, bottom to top. A part is a subfolder or a loose module."""

THIRD_PARTY_IMPORTERS = {
    "paramiko": ("remote/ssh/", "remote/clients/"),
    "docker": ("remote/clients/", "projects/reading/local_files"),
    "consul": ("backends/cluster_store/clients/",),
    "requests": ("remote/clients/", "backends/cluster_store/clients/"),
    "urllib3": ("remote/clients/",),
    "fabric": ("remote/ssh/", "cli/", "fleet/session"),
    "invoke": ("remote/ssh/", "cli/"),
    "yaml": ("inventory/",),
    "pydantic": ("inventory/",),
    "cryptography": ("backends/cluster_store/certificates", "remote/pem", "remote/ssh/known_hosts"),
    "jinja2": ("core/render",),
    "rich": ("cli/",),
    "msgpack": ("backends/cluster_store/backup/snapshot",),
    **dict.fromkeys(("backports", "compression", "lz4"), ("projects/backups/compressions",)),
    "anycrc": ("projects/backups/redis_files",),
}
"""Third parties stay at the edge. `fleet/session` names Fabric's configuration, which it only hands on."""

MODULES = sorted(str(p.relative_to(SOURCE).with_suffix("")) for p in SOURCE.rglob("*.py"))


@cache
def parse_module(module):
    return ast.parse((SOURCE / f"{module}.py").read_text())


@cache
def parse_imports_and_attributes(module):
    every = ast.walk(parse_module(module))
    return [node for node in every if isinstance(node, ast.Import | ast.ImportFrom | ast.Attribute)]


def walk_run_time_code(node):
    """Yield all statements, also those in functions, except for those under ``if TYPE_CHECKING``."""
    yield node
    is_for_types = isinstance(node, ast.If) and getattr(node.test, "id", "") == "TYPE_CHECKING"
    for child in node.orelse if is_for_types else ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):
            yield from walk_run_time_code(child)


def iter_imports(module, *, at_run_time=False):
    """Yield (is internal, name) for each import of a module. Internal names look like
    ``remote/facts/docker/engine``."""
    package = module.split("/")[:-1]
    for node in (
        walk_run_time_code(parse_module(module)) if at_run_time else parse_imports_and_attributes(module)
    ):
        if isinstance(node, ast.Import):
            found = [(0, alias.name) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            # A folder may stand for the module that is named behind it.
            found = [(node.level, ".".join(filter(None, (node.module, alias.name)))) for alias in node.names]
        else:
            continue
        for level, name in found:
            first, *rest = name.split(".")
            if level:
                yield True, "/".join([*package[: len(package) - level + 1], first, *rest])
            elif first == "overweave":
                yield True, "/".join(rest)
            else:
                yield False, first


def find_layer_index(path):
    return next((i for i, folders in enumerate(LAYERS) if path.split("/")[0] in folders), -1)


def test_each_top_level_folder_is_assigned_an_import_layer():
    entries = {path.name for path in SOURCE.iterdir()} - {"__pycache__"}
    assert entries == {"__init__.py", "__main__.py", "py.typed"} | {
        name for folders in LAYERS for name in folders
    }


def test_modules_import_only_from_lower_layers():
    upward = [
        (module, imported)
        for module in MODULES
        for is_internal, imported in iter_imports(module)
        if is_internal
        and "/" in module
        and imported.split("/")[0] != module.split("/")[0]
        and find_layer_index(imported) >= find_layer_index(module)
    ]
    assert upward == []


@pytest.mark.parametrize("package", ORDERS)
def test_parts_of_an_ordered_package_import_only_earlier_parts(package):
    def find_part(path):
        return path.removeprefix(f"{package}/").partition("/")[0]

    rank = {part: index for index, part in enumerate(("__init__", *ORDERS[package].split()))}
    parts = {module: find_part(module) for module in MODULES if module.startswith(f"{package}/")}
    assert set(parts.values()) == rank.keys()
    upward = [
        (module, imported)
        for module, part in parts.items()
        for _, imported in iter_imports(module, at_run_time=True)
        if imported.startswith(f"{package}/") and rank[find_part(imported)] > rank[part]
    ]
    assert upward == []


def list_loaded_modules(module, known):
    """Yield the modules that a module imports at run time, with the packages that Python loads for them."""
    for ours, what in iter_imports(module, at_run_time=True):
        parts = what.split("/") if ours else []
        prefixes = ("/".join(parts[:length]) for length in range(1, len(parts) + 1))
        found = [name for prefix in prefixes for name in (prefix, f"{prefix}/__init__") if name in known]
        # Its own packages are loaded before it, and count only if it takes a name from them.
        yield from (
            package for package in found[:-1] if not module.startswith(package.removesuffix("__init__"))
        )
        yield from found[-1:]


def test_no_modules_import_each_other_at_run_time():
    known = set(MODULES)
    graph = {module: set(list_loaded_modules(module, known)) for module in MODULES}
    assert "backends/routed/removal" in graph["backends/routed/backend"], "imports in functions count"
    TopologicalSorter(graph).prepare()  # Its CycleError lists the modules of a cycle.


def test_third_party_imports_are_confined_to_allowed_modules():
    strays = [
        (module, imported)
        for module in MODULES
        for is_internal, imported in iter_imports(module)
        if not is_internal
        and imported in THIRD_PARTY_IMPORTERS
        and not module.startswith(THIRD_PARTY_IMPORTERS[imported])
    ]
    assert strays == []


def test_every_third_party_import_is_allowlisted():
    found = {imported for m in MODULES for is_internal, imported in iter_imports(m) if not is_internal} - set(
        sys.stdlib_module_names
    )
    assert found <= set(THIRD_PARTY_IMPORTERS)


BETWEEN_BACKENDS = ("backends/choice", "operations/migrate/")
"""Modules that choose a backend, or move a fleet from one to another."""
ABOVE_BACKENDS = ("operations/", "cli/")
"""These may import a backend, and so need no member of the interface for what only one backend has."""
DESIRED_STATE_MODULES = ("core/model", "inventory/")
"""The inventory has keys for each backend, and the wanted state has their values."""
BACKEND_ATTRIBUTE_READERS = {
    "in_swarm": (*ABOVE_BACKENDS, *BETWEEN_BACKENDS, *DESIRED_STATE_MODULES, "backends/swarm/"),
    "has_store": (*ABOVE_BACKENDS, *DESIRED_STATE_MODULES, "backends/cluster_store/"),
    "is_etcd": (*BETWEEN_BACKENDS, *DESIRED_STATE_MODULES, "backends/cluster_store/"),
    "backend": (
        *BETWEEN_BACKENDS,
        *DESIRED_STATE_MODULES,
        "backends/",
        "fleet/interface/lookup",
        "cli/execution/fleet",
        "cli/execution/runner",
        "cli/report/new_inventory",
    ),
}
"""Attributes that tell which backend is in use, and who may read them."""


def test_architecture_allowlists_name_only_existing_modules_and_attributes():
    prefixes = set().union(*THIRD_PARTY_IMPORTERS.values(), *BACKEND_ATTRIBUTE_READERS.values())
    assert {prefix for prefix in prefixes if not any(m.startswith(prefix) for m in MODULES)} == set()
    used = {getattr(node, "attr", "") for module in MODULES for node in parse_imports_and_attributes(module)}
    assert {*BACKEND_ATTRIBUTE_READERS, "managers", "noun"} - used == set()


def test_backend_neutral_modules_do_not_check_which_backend_is_in_use():
    asked = [
        (module, node.attr)
        for module in MODULES
        for node in parse_imports_and_attributes(module)
        if isinstance(node, ast.Attribute)
        and not module.startswith(BACKEND_ATTRIBUTE_READERS.get(node.attr, ""))
    ]
    assert asked == []


DATA_PATH_READS = {
    # These fill in the inventory's `routed:` key, or refuse it.
    ("inventory/build", "wanted.routed"),
    ("cli/execution/fleet", "chosen.routed"),
    ("network/driver/data_path", "fleet.routed"),
    # These facts hold the value.
    ("remote/facts/docker/engine", "self.routed"),
    # Only the word is the same: whether the kernel follows the tunnel's routes.
    ("checks/doctor/tunnel", "tunnel.routed"),
    ("network/tunnel/move", "t.routed"),
}
"""Every read of `.routed` in shared code. Other code asks a `DataPath`."""


def test_backend_neutral_modules_do_not_special_case_the_routed_backend():
    reads = {
        (module, ast.unparse(node))
        for module in MODULES
        if not module.startswith(("agent/", "backends/routed/", "backends/choice"))
        for node in parse_imports_and_attributes(module)
        if isinstance(node, ast.Attribute) and node.attr == "routed"
    }
    assert reads == DATA_PATH_READS


def test_backend_neutral_modules_do_not_infer_backend_from_swarm_managers_or_its_name():
    asked = [
        (module, line)
        for module in MODULES
        if not module.startswith((*BETWEEN_BACKENDS, *DESIRED_STATE_MODULES, "backends/"))
        for line in re.findall(
            r"fleet\.managers.*|noun\W* (?:[=!]=|in) .*", (SOURCE / f"{module}.py").read_text()
        )
    ]
    assert asked == []


SHARED_PACKAGES = ("core/", "remote/", "fleet/", "network/", "checks/", "deploy/", "traffic/")
STORE_NAME_USERS = {
    # The values of the inventory's keys.
    "core/model",
    "core/registry",
    "core/store_versions",
    # Which stores an engine was built with, and what it logs about them.
    "remote/facts/docker/dockerd",
    "remote/facts/docker/engine",
    "remote/journal",
    "network/engines/dead_engine",
    # Advice that names `migrate --to consul`.
    "checks/preflight/migration",
}
"""The shared modules whose code names Consul or etcd."""


def test_shared_code_does_not_name_consul_or_etcd():
    def names_a_store(node):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            return False  # A docstring.
        words = " ".join(value for _, value in ast.iter_fields(node) if isinstance(value, str))
        return re.search("(?i)consul(?!t)|etcd", words) or any(map(names_a_store, ast.iter_child_nodes(node)))

    shared = (m for m in MODULES if m.startswith(SHARED_PACKAGES) and not m.startswith(BETWEEN_BACKENDS))
    mentioning = (m for m in shared if re.search("(?i)consul|etcd", (SOURCE / f"{m}.py").read_text()))
    assert {module for module in mentioning if names_a_store(parse_module(module))} == STORE_NAME_USERS


def test_no_shared_module_serves_just_one_backend():
    known, users = set(MODULES), defaultdict(set)
    for module in MODULES:
        for loaded in list_loaded_modules(module, known):
            users[loaded].add(module.split("/")[1] if module.startswith("backends/") else "")
    shared = (module for module in users if module.startswith(SHARED_PACKAGES))
    assert [module for module in shared if len(users[module]) == 1 and "" not in users[module]] == []


def test_session_fields_are_not_assigned_from_outside():
    assigned = [
        (module, ast.unparse(node))
        for module in MODULES
        for node in parse_imports_and_attributes(module)
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if ast.unparse(node.value).rpartition(".")[2] == "session"
    ]
    assert assigned == []


def test_backends_are_imported_only_by_cli_by_migration_and_by_backend_selection():
    foreign = [
        (module, imported)
        for module in MODULES
        for is_internal, imported in iter_imports(module)
        if is_internal
        and imported.startswith("backends/")
        and imported.split("/")[:2] != module.split("/")[:2]
    ]
    assert [pair for pair in foreign if not pair[0].startswith((*BETWEEN_BACKENDS, *ABOVE_BACKENDS))] == []


ONE_PATH = {"run_operation"}
"""The function through which cli/ changes hosts."""
LENDERS = {"prepare_hosts_for_proof", "provide_images_temporarily", "repair_entries"}
"""These serve a proof: they lend it images and bridges, or mend the kernel's entries before a retry."""


def find_functions_that_apply_plans():
    """Return the functions below cli/ that lead to `apply`, other than through ONE_PATH and LENDERS."""
    mentions = defaultdict(set)
    for module in MODULES:
        if module.startswith(("agent/", "lab/", "cli/")):
            continue
        for node in parse_module(module).body:
            if isinstance(node, ast.FunctionDef):
                mentions[module, node.name] = {*list_used_functions(module, node)}
    found = {("remote/apply/run", "apply")}
    while more := {key for key, used in mentions.items() if used & found} - found:
        more = {key for key in more if key[1] not in ONE_PATH | LENDERS}
        if not more:
            break
        found |= more
    return found


def list_used_functions(module, node):
    """Yield (module, name) for the names in a node, as the module's imports resolve them."""
    imported = {what.rpartition("/")[2]: what for is_internal, what in iter_imports(module) if is_internal}
    for child in ast.walk(node):
        if isinstance(child, ast.Name):
            folder, _, name = imported.get(child.id, f"{module}/{child.id}").rpartition("/")
            yield folder, name
        elif isinstance(child, ast.Attribute) and getattr(child.value, "id", "") in imported:
            yield imported[child.value.id], child.attr


def test_cli_applies_no_plan_and_updates_no_translations():
    forbidden = find_functions_that_apply_plans()
    assert {"apply_plan", "update_translations", "deploy_all_networks"} <= {name for _, name in forbidden}
    used = {
        (module, name)
        for module in MODULES
        if module.startswith("cli/")
        for source, name in list_used_functions(module, parse_module(module))
        if (source, name) in forbidden
    }
    assert used == set()
