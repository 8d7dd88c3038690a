"""A container's resolver options decide which names are queried, and no query goes to the Internet."""

import pytest

from overweave.agent.runtime.resolv_conf import parse_resolver_options

RESOLV_CONF = (
    b"nameserver 127.0.0.11\nsearch old.test\nsearch corp.test. .\noptions ndots:0\noptions use-vc ndots:1\n"
)


def test_search_domains_come_first_for_names_with_fewer_dots_than_ndots():
    options = parse_resolver_options(RESOLV_CONF, ["10.0.0.53"])
    assert options.by_tcp
    assert [options.list_earlier_names(name) for name in ("db", "db.shop")] == [["db.corp.test"], []]


@pytest.mark.parametrize(
    ("more", "upstream", "is_private"),
    [
        (b"", [], False),
        (b"", ["10.0.0.53", "8.8.8.8"], False),
        (b"nameserver 1.1.1.1\n", ["10.0.0.53"], False),
        (b"# ExtServers: [host(10.0.0.53) 2001:4860:4860::8888]\n", ["10.0.0.53"], False),
        (b"# ExtServers: [host(127.0.0.53)]\n", ["127.0.0.53", "8.8.8.8"], True),
    ],
)
def test_search_names_are_queried_only_if_all_name_servers_are_private(more, upstream, is_private):
    options = parse_resolver_options(RESOLV_CONF + more, upstream)
    assert options.stays_private is bool(options.list_earlier_names("db")) is is_private
