"""Two namespaces differ only in what may decide the fate of a packet."""

from overweave.remote.facts.network_state import compare, state_lines

STATE = """\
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
DROP = (
    "table inet site {\n\tchain in {\n\t\ttype filter hook input priority 0; policy accept;\n\t\tdrop\n\t}\n}"
)


def state(n, mtu=1450, route="default via 172.18.0.1 dev eth1", forwarding=1, nft=""):
    return state_lines(STATE.format(n=n, mtu=mtu, route=route, forwarding=forwarding, nft=nft))


def test_addresses_names_and_counters_are_no_difference():
    assert list(compare(state(1), [state(2), state(3)])) == []


def test_each_difference_is_one_line():
    assert list(compare(state(1, 1300, "", 0, DROP), [state(2)])) == [
        (
            "only",
            "link eth1@if11: <BROADCAST,UP> mtu 1300 state UP link/ether 02:42:0a:d3:00:01 link-netnsid 1",
        ),
        ("only", "sysctl ipv4/conf/veth1a/forwarding = 0"),
        ("only", "nft table inet site chain in drop"),
        ("missing", "route default via 172.18.0.1 dev eth1"),
    ]


def test_what_the_references_disagree_on_is_no_difference():
    assert list(compare(state(1, route="", nft=DROP), [state(2), state(3, route="", nft=DROP)])) == []
