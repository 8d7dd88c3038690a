"""Tasks for inventories: `init` writes the first one, `show-inventory` shows how one is understood, and
two others print an example and the schema."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

from rich.console import Group

from overweave.cli.execution import fleet, output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import add_given_key, open_session, show_report
from overweave.cli.report import given_inventory, terminal
from overweave.core.errors import UsageError
from overweave.core.files import write_atomically
from overweave.core.render import read_bundled_script
from overweave.core.wording import format_count
from overweave.inventory.schema import build_json_schema

DEFAULT_INVENTORY_FILE = "inventory/overweave.yml"
DOCS_LINK_PATTERN = re.compile(r": docs/[\w/-]+\.md")
"""The example links to pages that only a checkout has."""


@cluster_task(
    section=Section.INVENTORY,
    help={
        "to": f"the file to write (default: {DEFAULT_INVENTORY_FILE}); - for stdout",
        "replace": "overwrite an existing file",
        "dry-run": "print the inventory, and write no file",
    },
)
def init(
    c: FleetContext,
    inventory: str | None = None,
    to: str = DEFAULT_INVENTORY_FILE,
    replace: bool = False,
    dry_run: bool = False,
    accept_new_host_keys: bool = False,
) -> None:
    """
    Write a commented inventory for existing hosts.

    Gathers facts on engines, addresses and networks, and changes nothing on the hosts. Each line has a
    comment: settings that you gave are active, defaults are commented out with their value on these hosts.
    The inventory gives the same plan as the command line that made it. It holds no secrets.

    Example: overweave init -H host1,host2
    """
    # Imported late: the other tasks here contact no host.
    from overweave.checks.gather import gather_facts
    from overweave.cli.report import new_inventory

    shown = dry_run or to == output_files.STDOUT
    path = Path(to)
    if not shown and (path.exists() or path.is_symlink()) and not replace:
        raise UsageError(
            f"{path} is there already",
            hint="name another file, add --replace, or take - to see what would be written",
        )
    with open_session(c, inventory, accept_new_host_keys=accept_new_host_keys) as session:
        wanted = session.wanted
        if wanted.networks is not None:
            raise UsageError(
                "the hosts come from an inventory that lists networks, which this would leave out",
                hint="that one is whole already; or name its hosts by their addresses with -H, without it",
            )
        facts = gather_facts(session)
        content = new_inventory.format_new_inventory(add_given_key(c, wanted), session.fleet, facts)
    if shown:
        sys.stdout.write(content)
        return
    try:
        write_atomically(path, content)
    except OSError as e:
        raise UsageError(f"{path}: {e.strerror}", hint="name a file that can be written") from e
    hosts = format_count(len(wanted.hosts), "host")
    terminal.console().print(f"{path}: {hosts}; check them with `overweave preflight --inventory {path}`")


@cluster_task(
    section=Section.INVENTORY,
    help={
        "json": "write the parsed inventory as JSON to this file; - for stdout",
        "compose": "also read this Compose file; repeat the option for more projects",
    },
    iterable=["compose"],
    read_only=True,
)
def show_inventory(
    c: FleetContext, inventory: str | None = None, json: str | None = None, compose: list[str] | None = None
) -> None:
    """
    Show how an inventory is read, without contacting a host.

    Takes all that --inventory takes: Overweave's own, Ansible's, ssh's and Docker's, or a list of hosts. -H
    chooses some of them. What the inventory does not say is left out. For each Compose project, it shows the
    networks and the services that need the same host. With --compose, it needs no hosts.

    Example: overweave show-inventory --inventory hosts.json
    """
    read = fleet.read_inventory(c.host_names, inventory, may_be_lab=not c.own_ssh_config)
    chosen = read.choose(c.host_names) if read.fleet or c.host_names or not compose else None
    parts = [given_inventory.render_inventory(read, chosen)] if chosen else []
    values = given_inventory.inventory_to_json(read, chosen) if chosen else {}
    if compose or (chosen and chosen.compose):
        from overweave.cli.execution.projects import list_all_sources
        from overweave.cli.report.networks.compose import projects_to_json, render_projects
        from overweave.inventory.compose.read import read_projects

        projects = read_projects(list_all_sources(chosen, compose), chosen.names if chosen else ())
        parts += render_projects(projects)
        # Without the option, the JSON is an inventory itself.
        values |= projects_to_json(projects if compose else ())
    show_report(Group(*parts), values, json)


@cluster_task(section=Section.INVENTORY, read_only=True)
def inventory_example(c: FleetContext) -> None:
    """
    Print an inventory that explains every key.

    Example: overweave inventory-example > fleet.yml
    """
    sys.stdout.write(DOCS_LINK_PATTERN.sub("", read_bundled_script("cli/commands/example.yml")))


@cluster_task(section=Section.INVENTORY, read_only=True)
def inventory_schema(c: FleetContext) -> None:
    """
    Print the inventory's JSON Schema, for editors.

    With yaml-language-server, name the file in the first line of the inventory:
    # yaml-language-server: $schema=inventory.schema.json

    Example: overweave inventory-schema > inventory.schema.json
    """
    sys.stdout.write(json.dumps(build_json_schema(), indent=2) + "\n")
