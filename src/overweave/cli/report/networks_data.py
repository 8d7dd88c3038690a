"""The networks of a fleet for ``--json``."""

from __future__ import annotations

from overweave.networks.model import HostTree, NetworkTree, Overview, Row

from .serialise import Data, all_keys, plain, report


def networks(result: Overview) -> Data:
    """docs/reference/networks.schema.json says what the keys mean."""
    names = "complete wrong hosts problems notes networks trees"
    wrong = [{"host": host, "what": words} for host, words in result.wrong]
    return report("networks", result, names, wrong=wrong, networks=result.rows)


@plain.register(Row)
@plain.register(NetworkTree)
def _network(network: Row | NetworkTree) -> Data:
    """null if no engine reported it."""
    return all_keys(network, driver=network.driver or None, scope=network.scope or None)


@plain.register
def _tree(tree: HostTree) -> Data:
    return all_keys(tree, wrong=tree.wrong)
