"""Tests the command that lets exactly the dropped packets through, for each firewall."""

from __future__ import annotations

import re
import subprocess
from dataclasses import replace
from ipaddress import IPv4Interface, ip_address, ip_interface
from pathlib import Path

import pytest

import overweave
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.firewall.evaluate import find_packet_drops
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.remedy import (
    NOT_PERSISTENT_COMMENT,
    format_allow_command,
    format_restrict_command,
    identify_firewall_manager,
    join_remedies,
)
from overweave.remote.firewall.rules import Tool
from overweave.remote.firewall.saved import parse_saved_chains

from .packets import make_packet
from .test_captured import CAPTURED, load_captured_firewall

HOST_INTERFACE = IPv4Interface("10.96.3.11/24")
VXLAN, GOSSIP = ["udp 4789"], ["udp 4789", "tcp 7946", "udp 7946"]


def format_firewalld_commands(change):
    return f"firewall-cmd {change} && firewall-cmd --permanent {change}"


def find_manager_and_remedy(tables, texts, *, peers=("10.96.3.12",)):
    packets = [make_packet(text, peer=peer) for text in texts for peer in peers]
    *_, dropped = find_packet_drops(tables, packets[0])
    firewall = Firewall(Tool.IPTABLES_NFT, tuple(tables))
    return identify_firewall_manager(dropped), format_allow_command(
        dropped, packets, local_address=HOST_INTERFACE, firewall=firewall
    )


@pytest.mark.parametrize(
    ("name", "texts", "peers", "who", "command"),
    [
        ("ufw", VXLAN, ["10.96.3.12"], "ufw", "ufw allow proto udp from 10.96.3.12 to any port 4789"),
        (
            "ufw",
            GOSSIP,
            ["10.96.3.12", "10.96.3.13"],
            "ufw",
            "ufw allow proto udp from 10.96.3.0/24 to any port 4789,7946 && "
            "ufw allow proto tcp from 10.96.3.0/24 to any port 7946",
        ),
        (
            "ufw",
            VXLAN,
            ["10.96.3.12", "10.97.0.1"],
            "ufw",
            "ufw allow proto udp from 10.96.3.12 to any port 4789 && "
            "ufw allow proto udp from 10.97.0.1 to any port 4789",
        ),
        (
            "firewalld",
            GOSSIP,
            ["10.96.3.12"],
            "firewalld",
            format_firewalld_commands(
                "--zone=public --add-port=4789/udp --add-port=7946/udp --add-port=7946/tcp"
            ),
        ),
        *(
            (
                f"firewalld-{version}",
                GOSSIP,
                ["10.96.3.12"],
                "firewalld",
                format_firewalld_commands(
                    "--zone=work --add-port=4789/udp --add-port=7946/udp --add-port=7946/tcp"
                ),
            )
            for version in ("2.3", "2.5", "2.3-iptables", "2.5-iptables")
        ),
        (
            "mixed",
            ["udp 4789", "tcp 23"],
            ["10.96.3.12"],
            "nft",
            "nft insert rule inet filter input ip saddr 10.96.3.12 udp dport 4789 accept && "
            "nft insert rule inet filter input ip saddr 10.96.3.12 tcp dport 23 accept",
        ),
        (
            "mixed",
            ["udp 4789 out"],
            ["10.96.3.12", "10.97.0.1"],
            "nft",
            "nft insert rule inet filter output ip daddr '{ 10.96.3.12, 10.97.0.1 }' udp dport 4789 accept",
        ),
        (
            "mixed",
            ["tcp 7946"],
            ["10.96.3.12"],
            "iptables-legacy",
            "iptables-legacy -I INPUT -p tcp -s 10.96.3.12 --dport 7946 -j ACCEPT",
        ),
        (
            "mixed",
            ["udp 7946", "udp 8000"],
            ["10.96.3.12"],
            "iptables",
            "iptables -t raw -I PREROUTING -p udp -s 10.96.3.12 -m multiport --dports 7946,8000 -j ACCEPT",
        ),
    ],
)
def test_suggested_allow_command_uses_the_firewall_tool_that_owns_the_dropping_rule(
    name, texts, peers, who, command
):
    note = "" if who in ("ufw", "firewalld") else NOT_PERSISTENT_COMMENT
    assert find_manager_and_remedy(load_captured_firewall(name).tables, texts, peers=peers) == (
        who,
        command + note,
    )


def test_suggested_ufw_allow_rule_is_inserted_before_users_deny_rule():
    rules = "-A INPUT -j ufw-user-input\n-A ufw-user-input -p udp -m udp --dport 4789 -j DROP"
    chains = ":INPUT ACCEPT [0:0]\n:ufw-user-input - [0:0]"
    tables = parse_iptables(f"*filter\n{chains}\n{rules}\nCOMMIT\n", Tool.IPTABLES_NFT)
    who, command = find_manager_and_remedy(tables, VXLAN)
    assert (who, command) == ("ufw", "ufw insert 1 allow proto udp from 10.96.3.12 to any port 4789")


def test_remedy_quotes_and_sanitizes_hostile_table_name():
    (table,) = parse_iptables("*filter\n:INPUT ACCEPT [0:0]\n-A INPUT -j DROP\nCOMMIT\n", Tool.IPTABLES_NFT)
    hostile = replace(table, name="x;reboot\n\x1b[2J", tool=Tool.NFT)
    _, command = find_manager_and_remedy([hostile], VXLAN)
    assert command.startswith("nft insert rule ip 'x;reboot  [2J' INPUT ip saddr")


def find_remedy_with_extra_rule(version, rule):
    """Return the firewall manager and remedy for firewalld's captured iptables rules with ``rule`` put
    first."""
    saved = (CAPTURED / f"firewalld-{version}-iptables.iptables").read_text()
    before, table, after = saved.partition("*filter\n")
    chains, first, rules = after.partition("-A ")
    text = f"{before}{table}{chains}{rule}\n{first}{rules}"
    return find_manager_and_remedy(parse_iptables(text, Tool.IPTABLES_NFT), VXLAN)


@pytest.mark.parametrize(
    ("chain", "rules"),
    [
        ("IN_work_deny", "--zone=work --list-rich-rules"),
        ("IN_allow-host-ipv6_pre", "--policy=allow-host-ipv6 --list-rich-rules"),
        ("INPUT_direct", "--direct --get-all-rules"),
    ],
)
@pytest.mark.parametrize("version", ["2.3", "2.5"])
def test_remedy_advises_removing_custom_firewalld_deny_rule(version, chain, rules):
    assert find_remedy_with_extra_rule(version, f"-A {chain} -p udp -m udp --dport 4789 -j DROP") == (
        "firewalld",
        f"remove the rule that denies it: see `firewall-cmd {rules}`",
    )


def test_suggested_command_adds_port_to_the_firewalld_policy_that_drops_it():
    assert find_remedy_with_extra_rule("2.3", "-A IN_allow-host-ipv6 -j DROP") == (
        "firewalld",
        format_firewalld_commands("--policy=allow-host-ipv6 --add-port=4789/udp"),
    )


def suggest_remedy(tables, sent, saved=""):
    *_, dropped = find_packet_drops(tables, sent)
    firewall = Firewall(Tool.IPTABLES_NFT, tuple(tables), saved=parse_saved_chains(saved, Tool.IPTABLES_NFT))
    return format_allow_command(
        dropped, [sent], local_address=ip_interface(sent.destination), firewall=firewall
    )


TUNNEL_PACKET = make_packet("udp 4789", peer="10.213.0.2", interface="overweave0")
RELAYED_PACKET = replace(TUNNEL_PACKET, forwarded_to="overweave0")
TRUST_TUNNEL_COMMAND = format_firewalld_commands("--zone=trusted --change-interface=overweave0")
IPV6_PACKET = replace(
    make_packet("udp 4789"), source=ip_address("fd00::12"), destination=ip_address("fd00::11")
)
DROP_ALL_RULESET = "*filter\n:INPUT DROP [0:0]\nCOMMIT\n"


@pytest.mark.parametrize(
    ("name", "sent", "command"),
    [
        ("ufw", TUNNEL_PACKET, "ufw allow in on overweave0"),
        ("ufw", RELAYED_PACKET, "ufw route allow in on overweave0 out on overweave0"),
        (
            "mixed",
            TUNNEL_PACKET,
            f"nft insert rule inet filter input iifname overweave0 accept{NOT_PERSISTENT_COMMENT}",
        ),
        *(
            (f"firewalld{v}", sent, TRUST_TUNNEL_COMMAND)
            for v in ("", "-2.3", "-2.5")
            for sent in (TUNNEL_PACKET, RELAYED_PACKET)
        ),
    ],
)
def test_remedy_for_tunnel_traffic_allows_whole_interface(name, sent, command):
    assert suggest_remedy(load_captured_firewall(name).tables, sent) == command


def test_overweaves_own_nftables_table_is_never_reported_as_blocking_traffic():
    (table,) = parse_iptables(DROP_ALL_RULESET, Tool.NFT, "inet")
    assert any(find_packet_drops([table], make_packet("udp 4789")))
    assert not any(find_packet_drops([replace(table, name="overweave")], make_packet("udp 4789")))


def test_drops_and_remedies_are_specific_to_address_family():
    of_ipv4, of_ipv6 = (
        parse_iptables(DROP_ALL_RULESET, Tool.IPTABLES_NFT, family) for family in ("ip", "ip6")
    )
    assert not any(
        (*find_packet_drops(of_ipv4, IPV6_PACKET), *find_packet_drops(of_ipv6, make_packet("udp 4789")))
    )
    assert suggest_remedy(of_ipv6, IPV6_PACKET).startswith(
        "ip6tables -I INPUT -p udp -s fd00::12 --dport 4789 -j ACCEPT"
    )
    assert "input ip6 saddr fd00::12 udp dport 4789 accept" in suggest_remedy(
        load_captured_firewall("mixed").tables, IPV6_PACKET
    )


def run_save_command(command, file, text):
    """Run the last part of ``command``, which writes to ``file``, and return the file's new content."""
    file.write_text(text)
    subprocess.run(("sh", "-ec", command.rpartition(" && ")[2]), check=True)
    return file.read_text()


def test_suggested_iptables_command_saves_rule_only_in_matching_table_of_rules_file(tmp_path):
    file, nat = tmp_path / "rules.v4", "*nat\n:INPUT ACCEPT [0:0]\nCOMMIT\n"
    command = suggest_remedy(
        parse_iptables(DROP_ALL_RULESET, Tool.IPTABLES_NFT),
        make_packet("udp 4789"),
        f"= ip {file}\n{DROP_ALL_RULESET}",
    )
    rule = "-I INPUT -p udp -s 10.0.0.12 --dport 4789 -j ACCEPT"
    assert (
        run_save_command(command, file, DROP_ALL_RULESET + nat)
        == DROP_ALL_RULESET.replace("COMMIT", f"{rule}\nCOMMIT") + nat
    )


@pytest.mark.parametrize(
    "text",
    ["table inet filter {\r\n\tchain input {\r\n}}", "add table inet filter\nadd chain inet filter input"],
)
def test_suggested_nft_command_appends_rule_to_nftables_conf_on_its_own_line(tmp_path, text):
    file = tmp_path / "nftables.conf"
    command = suggest_remedy(
        load_captured_firewall("mixed").tables, make_packet("tcp 23"), f"= nft {file}\n{text}"
    )
    rule = "insert rule inet filter input ip saddr 10.0.0.12 tcp dport 23 accept"
    assert run_save_command(command, file, text).splitlines()[-2:] == [text.splitlines()[-1], rule]


def test_suggested_rule_is_marked_temporary_when_nftables_conf_lacks_the_chain():
    saved = "= nft /etc/nftables.conf\ntable inet other {\nchain input {\ntable ip filter {\nchain input {\n"
    assert suggest_remedy(load_captured_firewall("mixed").tables, make_packet("tcp 23"), saved).endswith(
        f"accept{NOT_PERSISTENT_COMMENT}"
    )


def test_chaining_suggested_commands_moves_shell_comment_to_end_of_line():
    assert (
        join_remedies([f"a{NOT_PERSISTENT_COMMENT}", "b", "see `c`"])
        == f"see `c`; then: a && b{NOT_PERSISTENT_COMMENT}"
    )


@pytest.mark.parametrize(
    ("name", "command"),
    [
        (
            "ufw",
            "ufw insert 1 deny 4789/udp && ufw insert 1 allow proto udp from 10.0.0.0/30 to any port 4789",
        ),
        ("firewalld", ""),
    ],
)
def test_command_to_restrict_port_to_fleet_addresses_is_offered_for_ufw_not_firewalld(name, command):
    assert format_restrict_command(load_captured_firewall(name), [("udp", 4789)], ["10.0.0.0/30"]) == command


def test_only_remedy_module_contains_firewall_commands():
    changes = re.compile(
        r"ip6?tables\S*( -t \S+)? -[IADP] |\bnft (insert|add|delete) |ufw (route |allow|deny|insert)"
        r"|firewall-cmd(?! --version)|-j ACCEPT`"
    )
    package = Path(overweave.__file__).parent
    # The lab's routers have rules of their own.
    modules = (path for path in package.rglob("*.py") if path.relative_to(package).parts[0] != "lab")
    assert [path.name for path in modules if changes.search(path.read_text())] == ["remedy.py"]
