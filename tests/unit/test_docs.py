"""Tests that the documentation stays in sync with the code."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from markdown.extensions.toc import slugify

from overweave.cli.shell import reference
from overweave.cli.shell.collection import collect
from overweave.core import errors
from overweave.inventory import schema as inventory_sections

ROOT = Path(__file__).parents[2]


def test_architecture_page_lists_every_package_folder():
    page = (ROOT / "docs/contributing/architecture.md").read_text()
    package = ROOT / "src/overweave"
    layout = page[page.index("    src/overweave/") : page.index("    playbooks/")]
    named = set(re.findall(r"^      ([a-z]+)/ ", layout, re.MULTILINE))
    assert named == {path.name for path in package.iterdir() if path.is_dir() and path.name != "__pycache__"}


@pytest.mark.parametrize("page", ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "vagrant/README.md"])
def test_links_in_pages_outside_docs_resolve(page):
    """Links inside docs/ are checked when the site is built."""
    page_path = ROOT / page
    wrong = []
    for target, anchor in re.findall(r"\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)", page_path.read_text()):
        path = page_path.parent / target if target else page_path
        headings = (
            re.findall(r"^#+ (.+)$", path.read_text(), re.MULTILINE) if anchor and path.is_file() else []
        )
        if not path.exists() or (anchor and anchor not in {slugify(heading, "-") for heading in headings}):
            wrong.append(f"{target}#{anchor}")
    assert wrong == []


def test_inventory_reference_matches_generator_output():
    command = (sys.executable, "scripts/inventory_reference.py")
    generated = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert (ROOT / "docs/reference/inventory.md").read_text() == generated, (
        f"{' '.join(command[1:])} makes it anew"
    )


def test_playbooks_page_matches_generator_output():
    command = (sys.executable, "scripts/playbooks_page.py")
    generated = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert (ROOT / "docs/playbooks.md").read_text() == generated, f"{' '.join(command[1:])} makes it anew"


def iter_schema_keys(schema, part, prefix):
    """Yield every key that an inventory may have, as the reference names it."""
    for choice in (part, *part.get("anyOf", ())):
        if "items" in choice:
            yield from iter_schema_keys(schema, choice["items"], prefix)
        definition = schema["$defs"][choice["$ref"].rpartition("/")[2]] if "$ref" in choice else choice
        for name, child in definition.get("properties", {}).items():
            yield (path := f"{prefix}{name}")
            yield from iter_schema_keys(schema, child, f"{path}.")
        for child in definition.get("patternProperties", {}).values():
            yield from iter_schema_keys(
                schema, child, f"{prefix}{'IMAGE' if 'archives' in prefix else 'NAME'}."
            )


def test_inventory_reference_documents_every_schema_key():
    schema = inventory_sections.GivenInventory.model_json_schema()
    documented = set(re.findall(r"^- `([\w.]+):", (ROOT / "docs/reference/inventory.md").read_text(), re.M))
    # What all hosts have in common is told once.
    common = {f"hosts.NAME.{name}" for name in ("key", "known_hosts", "jump", "proxy_command")}
    # So are the keys of a policy's selectors, and those of a peer.
    accepted = {
        re.sub(r"^policy\.allow\.to", "policy.allow.from", key)
        for key in iter_schema_keys(schema, schema, "")
    }
    accepted -= {
        key for key in accepted if re.match(r"policy\.(from|allow\.from\.(label|project|service|name))", key)
    }
    groups = {name for name in accepted if any(key.startswith(f"{name}.") for key in accepted)}
    assert accepted - groups - common == documented & accepted - groups
    assert documented - accepted == {"store.options.log_level", "images.archives.IMAGE"}


def test_task_reference_matches_generator_output():
    """`python -m overweave.cli.shell.reference > docs/reference/tasks.md` makes it."""
    assert (ROOT / "docs/reference/tasks.md").read_text() == reference.render_task_reference(collect(ROOT))


def test_task_reference_includes_help_of_every_option():
    tasks = collect(ROOT)
    _, shared, *sections = reference.render_task_reference(tasks).split("\n## ")
    section_by_task = {section.partition("\n")[0]: section for section in sections}
    missing = [
        (context.name, arg.names[0])
        for context in tasks.to_contexts()
        for arg in context.args.values()
        if (arg.help or "") not in section_by_task[context.name] + shared
    ]
    assert missing == []


def test_only_first_page_fabfile_guide_and_consul_deployment_use_fab_as_command_name():
    pages = [*(ROOT / "docs").rglob("*.md"), ROOT / "vagrant/README.md"]
    found = {str(page.relative_to(ROOT)) for page in pages if re.search(r"\bfab\s+[a-z]", page.read_text())}
    assert found == {"docs/start.md", "docs/contributing/extend.md", "docs/cluster-store/README.md"}


def test_every_task_docstring_has_example_invoking_that_task():
    tasks = collect(ROOT)
    for name in tasks.task_names:
        text = tasks[name].__doc__ or ""
        examples = re.findall(r"Example: (overweave \S+)", text)
        assert examples == [f"overweave {name}"], name


def test_documented_exit_codes_match_error_classes():
    codes = {
        str(cls.exit_code)
        for cls in vars(errors).values()
        if isinstance(cls, type) and issubclass(cls, errors.OverweaveError)
    }
    table = (ROOT / "docs/reference/reports.md").read_text()
    # 1 is no error: the work was done, and the answer is no.
    assert set(re.findall(r"^\| (\d+) \|", table, re.MULTILINE)) == codes | {"0", "1"}
