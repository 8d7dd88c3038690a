"""The networks of a fleet for ``--json``."""

from __future__ import annotations

from overweave.cli.report.serialise import JsonObject, build_json_report, dataclass_to_json, to_json_value
from overweave.traffic.networks.model import HostTree, NetworkRow, NetworksOverview, NetworkTree


def networks_to_json(result: NetworksOverview) -> JsonObject:
    """Return the JSON report of a fleet's networks. docs/reference/networks.schema.json explains the keys."""
    names = "complete wrong hosts problems notes networks trees"
    wrong = [{"host": host, "what": description} for host, description in result.wrong]
    return build_json_report("networks", result, names, wrong=wrong, networks=result.rows)


@to_json_value.register(NetworkRow)
@to_json_value.register(NetworkTree)
def _network_to_json(network: NetworkRow | NetworkTree) -> JsonObject:
    """Convert a network to JSON. Its driver and scope are null if no engine reported them."""
    return dataclass_to_json(network, driver=network.driver or None, scope=network.scope or None)


@to_json_value.register
def _host_tree_to_json(tree: HostTree) -> JsonObject:
    return dataclass_to_json(tree, wrong=tree.wrong)
