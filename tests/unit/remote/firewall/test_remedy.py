"""Tests the command that lets exactly the dropped packets through, for each firewall."""

from __future__ import annotations

import re
import subprocess
from dataclasses import replace
from ipaddress import IPv4Interface, ip_address, ip_interface
from pathlib import Path

import pytest

import overweave
from overweave.remote.facts.firewall import Firewall
from overweave.remote.firewall.evaluate import drops
from overweave.remote.firewall.iptables import parse_iptables
from overweave.remote.firewall.remedy import UNTIL_REBOOT, joined, managed_by, remedy, restrict_ports
from overweave.remote.firewall.rules import Tool
from overweave.remote.firewall.saved import parse_saved

from .packets import packet
from .test_captured import CAPTURED, captured

OWN = IPv4Interface("10.96.3.11/24")
VXLAN, GOSSIP = ["udp 4789"], ["udp 4789", "tcp 7946", "udp 7946"]


def now_and_later(change):
    return f"firewall-cmd {change} && firewall-cmd --permanent {change}"


def ruler_and_remedy(tables, texts, *, peers=("10.96.3.12",)):
    packets = [packet(text, peer=peer) for text in texts for peer in peers]
    *_, dropped = drops(tables, packets[0])
    firewall = Firewall(Tool.IPTABLES_NFT, tuple(tables))
    return managed_by(dropped), remedy(dropped, packets, own=OWN, firewall=firewall)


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
            now_and_later("--zone=public --add-port=4789/udp --add-port=7946/udp --add-port=7946/tcp"),
        ),
        *(
            (
                f"firewalld-{version}",
                GOSSIP,
                ["10.96.3.12"],
                "firewalld",
                now_and_later("--zone=work --add-port=4789/udp --add-port=7946/udp --add-port=7946/tcp"),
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
def test_the_command(name, texts, peers, who, command):
    note = "" if who in ("ufw", "firewalld") else UNTIL_REBOOT
    assert ruler_and_remedy(captured(name).tables, texts, peers=peers) == (who, command + note)


def test_a_rule_of_ones_own_that_denies_comes_before_what_is_added():
    rules = "-A INPUT -j ufw-user-input\n-A ufw-user-input -p udp -m udp --dport 4789 -j DROP"
    chains = ":INPUT ACCEPT [0:0]\n:ufw-user-input - [0:0]"
    tables = parse_iptables(f"*filter\n{chains}\n{rules}\nCOMMIT\n", Tool.IPTABLES_NFT)
    who, command = ruler_and_remedy(tables, VXLAN)
    assert (who, command) == ("ufw", "ufw insert 1 allow proto udp from 10.96.3.12 to any port 4789")


def test_names_that_a_host_chose_are_quoted():
    (table,) = parse_iptables("*filter\n:INPUT ACCEPT [0:0]\n-A INPUT -j DROP\nCOMMIT\n", Tool.IPTABLES_NFT)
    hostile = replace(table, name="x;reboot\n\x1b[2J", tool=Tool.NFT)
    _, command = ruler_and_remedy([hostile], VXLAN)
    assert command.startswith("nft insert rule ip 'x;reboot  [2J' INPUT ip saddr")


def with_rule(version, rule):
    """What firewalld of that version writes with iptables, with another rule before all others."""
    saved = (CAPTURED / f"firewalld-{version}-iptables.iptables").read_text()
    before, table, after = saved.partition("*filter\n")
    chains, first, rules = after.partition("-A ")
    text = f"{before}{table}{chains}{rule}\n{first}{rules}"
    return ruler_and_remedy(parse_iptables(text, Tool.IPTABLES_NFT), VXLAN)


@pytest.mark.parametrize(
    ("chain", "rules"),
    [
        ("IN_work_deny", "--zone=work --list-rich-rules"),
        ("IN_allow-host-ipv6_pre", "--policy=allow-host-ipv6 --list-rich-rules"),
        ("INPUT_direct", "--direct --get-all-rules"),
    ],
)
@pytest.mark.parametrize("version", ["2.3", "2.5"])
def test_a_rule_that_somebody_gave_firewalld_is_to_be_removed(version, chain, rules):
    assert with_rule(version, f"-A {chain} -p udp -m udp --dport 4789 -j DROP") == (
        "firewalld",
        f"remove the rule that denies it: see `firewall-cmd {rules}`",
    )


def test_a_policy_that_drops_everything_lets_ports_through_itself():
    assert with_rule("2.3", "-A IN_allow-host-ipv6 -j DROP") == (
        "firewalld",
        now_and_later("--policy=allow-host-ipv6 --add-port=4789/udp"),
    )


def fix(tables, sent, saved=""):
    *_, dropped = drops(tables, sent)
    firewall = Firewall(Tool.IPTABLES_NFT, tuple(tables), saved=parse_saved(saved, Tool.IPTABLES_NFT))
    return remedy(dropped, [sent], own=ip_interface(sent.destination), firewall=firewall)


INSIDE = packet("udp 4789", peer="10.213.0.2", interface="overweave0")
RELAYED = replace(INSIDE, forwarded_to="overweave0")
TRUSTED = now_and_later("--zone=trusted --change-interface=overweave0")
OVER_IPV6 = replace(packet("udp 4789"), source=ip_address("fd00::12"), destination=ip_address("fd00::11"))
DROPPING = "*filter\n:INPUT DROP [0:0]\nCOMMIT\n"


@pytest.mark.parametrize(
    ("name", "sent", "command"),
    [
        ("ufw", INSIDE, "ufw allow in on overweave0"),
        ("ufw", RELAYED, "ufw route allow in on overweave0 out on overweave0"),
        ("mixed", INSIDE, f"nft insert rule inet filter input iifname overweave0 accept{UNTIL_REBOOT}"),
        *((f"firewalld{v}", sent, TRUSTED) for v in ("", "-2.3", "-2.5") for sent in (INSIDE, RELAYED)),
    ],
)
def test_one_rule_lets_in_all_that_comes_out_of_the_tunnel(name, sent, command):
    assert fix(captured(name).tables, sent) == command


def test_our_own_guard_is_never_blamed():
    (table,) = parse_iptables(DROPPING, Tool.NFT, "inet")
    assert any(drops([table], packet("udp 4789")))
    assert not any(drops([replace(table, name="overweave")], packet("udp 4789")))


def test_each_family_of_addresses_has_its_own_rules():
    of_ipv4, of_ipv6 = (parse_iptables(DROPPING, Tool.IPTABLES_NFT, family) for family in ("ip", "ip6"))
    assert not any((*drops(of_ipv4, OVER_IPV6), *drops(of_ipv6, packet("udp 4789"))))
    assert fix(of_ipv6, OVER_IPV6).startswith("ip6tables -I INPUT -p udp -s fd00::12 --dport 4789 -j ACCEPT")
    assert "input ip6 saddr fd00::12 udp dport 4789 accept" in fix(captured("mixed").tables, OVER_IPV6)


def saved_after(command, file, text):
    """The file after the last part of the command, which writes to it."""
    file.write_text(text)
    subprocess.run(("sh", "-ec", command.rpartition(" && ")[2]), check=True)
    return file.read_text()


def test_a_rule_of_iptables_is_saved_in_its_table_alone(tmp_path):
    file, nat = tmp_path / "rules.v4", "*nat\n:INPUT ACCEPT [0:0]\nCOMMIT\n"
    command = fix(parse_iptables(DROPPING, Tool.IPTABLES_NFT), packet("udp 4789"), f"= ip {file}\n{DROPPING}")
    rule = "-I INPUT -p udp -s 10.0.0.12 --dport 4789 -j ACCEPT"
    assert saved_after(command, file, DROPPING + nat) == DROPPING.replace("COMMIT", f"{rule}\nCOMMIT") + nat


@pytest.mark.parametrize(
    "text",
    ["table inet filter {\r\n\tchain input {\r\n}}", "add table inet filter\nadd chain inet filter input"],
)
def test_a_rule_of_nft_is_saved_on_a_line_of_its_own(tmp_path, text):
    file = tmp_path / "nftables.conf"
    command = fix(captured("mixed").tables, packet("tcp 23"), f"= nft {file}\n{text}")
    rule = "insert rule inet filter input ip saddr 10.0.0.12 tcp dport 23 accept"
    assert saved_after(command, file, text).splitlines()[-2:] == [text.splitlines()[-1], rule]


def test_no_rule_is_saved_for_a_chain_that_the_file_lacks():
    saved = "= nft /etc/nftables.conf\ntable inet other {\nchain input {\ntable ip filter {\nchain input {\n"
    assert fix(captured("mixed").tables, packet("tcp 23"), saved).endswith(f"accept{UNTIL_REBOOT}")


def test_a_comment_hides_no_later_command():
    assert joined([f"a{UNTIL_REBOOT}", "b", "see `c`"]) == f"see `c`; then: a && b{UNTIL_REBOOT}"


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
def test_ports_are_closed_with_the_firewall_that_the_host_has(name, command):
    assert restrict_ports(captured(name), [("udp", 4789)], ["10.0.0.0/30"]) == command


def test_no_other_module_writes_a_firewall_command():
    changes = re.compile(
        r"ip6?tables\S*( -t \S+)? -[IADP] |\bnft (insert|add|delete) |ufw (route |allow|deny|insert)"
        r"|firewall-cmd(?! --version)|-j ACCEPT`"
    )
    package = Path(overweave.__file__).parent
    # The lab's routers have rules of their own.
    modules = (path for path in package.rglob("*.py") if path.relative_to(package).parts[0] != "lab")
    assert [path.name for path in modules if changes.search(path.read_text())] == ["remedy.py"]
