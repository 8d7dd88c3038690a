"""Comparing namespaces reports only differences that can affect packet delivery."""

from overweave.remote.facts.net.network_state import diff_network_state, parse_state_lines

STATE_TEMPLATE = """\
== link
{n}: eth{n}@if1{n}: <BROADCAST,UP> mtu {mtu} qdisc noqueue state UP mode DEFAULT group default \\    \
link/ether 02:42:0a:d3:00:0{n} brd ff:ff:ff:ff:ff:ff link-netnsid {n}
== route
10.211.0.0/16 dev eth{n} proto kernel scope link src 10.211.0.{n}
{route}
== sysctl
ipv4/conf/veth{n}a/forwarding = {forwarding}
== iptables
# Generated at {n}
*nat
:OUTPUT ACCEPT [{n}:{n}]
-A DOCKER_OUTPUT -d 127.0.0.11/32 -p udp -m udp --dport 53 -j DNAT --to-destination 127.0.0.11:4{n}000
COMMIT
== nft
table ip nat {{
\tchain OUTPUT {{
\t\tcounter jump X{n}
\t}}
}}
{nft}
"""
NFT_DROP_TABLE = (
    "table inet site {\n\tchain in {\n\t\ttype filter hook input priority 0; policy accept;\n\t\tdrop\n\t}\n}"
)


def make_state(n, mtu=1450, route="default via 172.18.0.1 dev eth1", forwarding=1, nft=""):
    return parse_state_lines(STATE_TEMPLATE.format(n=n, mtu=mtu, route=route, forwarding=forwarding, nft=nft))


def test_diff_of_network_namespaces_ignores_addresses_interface_names_and_counters():
    assert list(diff_network_state(make_state(1), [make_state(2), make_state(3)])) == []


def test_diff_of_network_namespaces_lists_extra_or_missing_links_routes_sysctls_and_rules():
    assert list(diff_network_state(make_state(1, 1300, "", 0, NFT_DROP_TABLE), [make_state(2)])) == [
        (
            "only",
            "link eth1@if11: <BROADCAST,UP> mtu 1300 state UP link/ether 02:42:0a:d3:00:01 link-netnsid 1",
        ),
        ("only", "sysctl ipv4/conf/veth1a/forwarding = 0"),
        ("only", "nft table inet site chain in drop"),
        ("missing", "route default via 172.18.0.1 dev eth1"),
    ]


def test_diff_ignores_settings_that_also_differ_among_the_baseline_namespaces():
    assert (
        list(
            diff_network_state(
                make_state(1, route="", nft=NFT_DROP_TABLE),
                [make_state(2), make_state(3, route="", nft=NFT_DROP_TABLE)],
            )
        )
        == []
    )
