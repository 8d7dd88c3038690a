"""Logins that ask, against real sshds and their PAM: second factors, passwords, locked keys and sudo."""

from __future__ import annotations

import re
import subprocess

import pytest
from tests.lab.bed import SLOT, bed_of, fresh
from tests.lab.marks import CURRENT, on_current
from tests.lab.test_access import typed

from overweave.lab.recipe import SUDO_PASSWORD
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PORT = 2223
ASKS = "Password: "
"""pam_exec has no other prompt."""
CODE, LASTING = "code-1", "lasting-secret"
SSHD = f"""\
mkdir /etc/asking; cd /etc/asking
printf '%s\\n' $(seq -f code-%g 20) {LASTING} > codes
cat > check <<'END'
#!/bin/sh
code=$(tr -d '\\0')
echo >> /etc/asking/tries
grep -qxe "$code" /etc/asking/codes || exit 1
[ "$code" = {LASTING} ] || sed -i "/^$code\\$/d" /etc/asking/codes
END
chmod +x check
cat > /etc/pam.d/asking <<'END'
auth requisite pam_exec.so quiet expose_authtok /etc/asking/check
auth required pam_permit.so
account required pam_permit.so
session required pam_permit.so
END
cat > config <<END
$settings
Port {PORT}
HostKey /etc/ssh/ssh_host_ed25519_key
AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/lab_authorized_keys
AuthenticationMethods publickey,keyboard-interactive
PermitRootLogin yes
UsePAM yes
PAMServiceName asking
PerSourcePenalties no
PidFile none
END
systemd-run --quiet --collect --unit asking /usr/sbin/sshd -D -f /etc/asking/config
until ss -Hltn sport = :{PORT} | grep -q .; do sleep 0.1; done
"""
STOP = "systemctl stop asking 2> /dev/null || :; rm -rf /etc/asking /etc/pam.d/asking"


class Site:
    """web1 and web2: a second sshd on two hosts. After the key, it takes each code once."""

    def __init__(self, bed, folder):
        self.bed, self.config = bed, folder / "config"

    def serve(self, sshd="", ssh="", hosts=2):
        for host in self.bed.hosts[:hosts]:
            self.bed.undo.append(lambda name=host.name: self.bed.do(name, STOP))
            self.bed.do(host.name, f"{STOP}; settings='{sshd}'\n{SSHD}")
        aliases = "".join(f"Host web{n}\nHostName {h.address}\n" for n, h in enumerate(self.bed.hosts, 1))
        self.config.write_text(
            f"{ssh}\n{aliases}Host *\nPort {PORT}\nUser root\nIdentityFile {self.bed.lab.key}\n"
            f"UserKnownHostsFile {self.bed.lab.known_hosts}\n"
        )
        self.words = ("-S", str(self.config), "-H", ",".join(f"web{n + 1}" for n in range(hosts)))

    def typed(self, *words, answers, inventory=None):
        """The exit code, who asked, and all that the terminal showed."""
        pairs = [(ASKS, answer) for answer in answers]
        status, shown = typed(self.bed, *self.words, *words, answers=pairs, inventory=inventory)
        assert "code-" not in shown
        assert LASTING not in shown
        assert "Traceback" not in shown
        return status, re.findall(rf"^\(root@(\w+)\) {ASKS}$", shown, re.MULTILINE), shown

    def run(self, *words, **more):
        return self.bed.run(*self.words, *words, start_new_session=True, **more)


@pytest.fixture
def site(bed, tmp_path):
    yield Site(bed, tmp_path)
    bed.mend()


@on_current
def test_each_host_asks_once_for_two_tasks_also_one_that_is_a_jump_host(site):
    site.serve(ssh="Host web2\nProxyJump web1")
    status, asked, shown = site.typed("audit", "audit", answers=["wrong", CODE, CODE])
    assert (status, asked) == (0, ["web1", "web1", "web2"]), shown
    assert "(root@web1) not accepted, try again\n" in shown


@on_current
def test_without_a_terminal_the_error_names_a_remedy_that_works(site, tmp_path):
    site.serve(hosts=1)
    ran = site.run("audit")
    assert ran.status == 3
    assert ran.said.startswith(
        'overweave: web1: the login asks "Password:", and there is no terminal\n'
        "  -> run the command in a terminal, or set SSH_ASKPASS to a program that prints the answer"
    )
    program = tmp_path / "askpass"
    program.write_text(f'#!/bin/sh\n[ "$1" = "(root@web1) {ASKS}" ] && echo {CODE}\n')
    program.chmod(0o700)
    ran = site.run("audit", environment={"SSH_ASKPASS": str(program)}).ok()
    assert not [log for log in site.bed.home.rglob("*.log") if CODE in log.read_text()]


@on_current
def test_a_password_for_sudo_without_a_terminal(bed):
    words = ("audit", "-H", "pwops@host1")
    assert "without a terminal, set FABRIC_SUDO_PASSWORD" in bed.fab(*words).said
    ran = bed.fab(*words, "--verbose", environment={"FABRIC_SUDO_PASSWORD": SUDO_PASSWORD}).ok()
    assert SUDO_PASSWORD not in ran.out + ran.err
    assert SUDO_PASSWORD not in bed.do("host1", "journalctl -t sudo")


@pytest.fixture
def locked(bed, tmp_path):
    """The lab's key with a passphrase, and the words that log in with it."""
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_bytes(bed.lab.key.read_bytes())
    bed.machine("ssh-keygen", "-p", "-N", "open sesame", "-f", str(key))
    return key, ("audit", "-i", str(key), "-H", f"root@{bed.hosts[0].address}")


@on_current
def test_a_locked_key_is_named_even_if_other_keys_are_refused_after_it(bed, locked, tmp_path):
    key, words = locked
    bed.machine("ssh-keygen", "-N", "", "-t", "ed25519", "-f", str(tmp_path / "other"))
    ran = bed.run(*words, "-i", str(tmp_path / "other"))
    assert ran.status == 3
    assert ran.said.endswith(
        f"{key} has a passphrase, and ssh-agent does not hold it\n"
        f"  -> `ssh-add {key}`, or give the passphrase with --prompt-for-passphrase"
    )


@pytest.mark.long
@on_current
def test_a_locked_key_works_with_its_passphrase_or_an_agent_that_signs(bed, locked, tmp_path):
    _, words = locked
    for phrase, expected in (("open sesame", 0), ("wrong", 3)):
        answers = [("SSH keys: ", phrase)]
        status, shown = typed(bed, *words, "--prompt-for-passphrase", answers=answers, inventory=None)
        assert (status, "passphrase, and" in " ".join(shown.split())) == (expected, bool(expected)), shown
    agent = {"SSH_AUTH_SOCK": str(tmp_path / "agent")}
    command = ("/usr/bin/ssh-agent", "-D", "-a", agent["SSH_AUTH_SOCK"])
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env={"SSH_ASKPASS": "/bin/false"}) as process:
        try:
            wait_for((tmp_path / "agent").exists, 10, "the agent")
            subprocess.run(("ssh-add", bed.lab.key), env=agent, check=True)
            bed.run(*words, environment=agent).ok()
            subprocess.run(("ssh-add", "-c", bed.lab.key), env=agent, check=True)
            assert "ssh-agent did not sign" in bed.run(*words, environment=agent).said
        finally:
            process.terminate()


@pytest.mark.long
@on_current
def test_a_runbook_asks_each_host_once_and_frees_its_locks_between_steps(clean, site):
    site.serve(ssh=f"Host web2\nProxyJump gate\nHost gate\nHostName {clean.hosts[2].address}\nPort 22")
    wanted = {"images": clean.wanted()["images"], "hosts": {"web1": None, "web2": None}}
    inventory = clean.write("web.yml", wanted)
    status, asked, shown = site.typed("runbook.deploy-and-verify", answers=[CODE] * 2, inventory=inventory)
    assert (status, sorted(asked)) == (0, ["web1", "web2"]), shown
    assert "2 of 2 directed pairs green" in shown
    words = ("runbook.rotate-secrets", "destroy-overlay", "--yes")
    status, asked, shown = site.typed(*words, answers=["code-2"] * 2, inventory=inventory)
    assert (status, sorted(asked)) == (0, ["web1", "web2"]), shown


@pytest.mark.long
@on_current
def test_further_connections_repeat_a_password_and_ask_for_a_new_code(site):
    site.serve("MaxSessions 1", hosts=1)
    status, asked, shown = site.typed("backends", "backends", answers=[LASTING])
    assert (status, asked) == (0, ["web1"]), shown
    assert int(site.bed.do("host1", "wc -l < /etc/asking/tries")) > 1
    status, asked, shown = site.typed("backends", answers=[f"code-{n}" for n in range(1, 20)])
    assert status == 0, shown
    assert shown.count("another connection needs a new answer") == len(asked) - 1 > 0


@pytest.mark.long
@on_current
def test_a_host_that_waits_for_a_slow_typist_connects_again(site):
    site.serve()

    def slowly():
        connected = f"ss -Htn state established sport = :{PORT}"

        def count():
            return sum(bool(site.bed.do(name, connected)) for name in ("host1", "host2"))

        wait_for(lambda: count() == 2, 30, "both hosts' connections")
        wait_for(lambda: count() == 1, 60, "the waiting host to hang up")
        return CODE

    status, asked, shown = site.typed("audit", answers=[slowly, CODE])
    assert (status, sorted(asked)) == (0, ["web1", "web2"]), shown


@pytest.mark.long
@on_current
@pytest.mark.parametrize(
    ("answers", "status", "said"),
    [
        (["\x03"], 130, "overweave: interrupted"),
        (["\x04"], 3, "and got no answer"),
        (["a", "b", "c"], 3, "the answer to its prompt was wrong"),
    ],
    ids=["Ctrl-C", "Ctrl-D", "wrong"],
)
def test_a_prompt_that_gets_no_right_answer(site, answers, status, said):
    site.serve(hosts=1)
    ended, asked, shown = site.typed("audit", answers=answers)
    assert (ended, len(asked)) == (status, len(answers)), shown
    assert said in " ".join(shown.split())


@pytest.mark.long
@on_current
@pytest.mark.parametrize(
    "methods", ["publickey,password", "keyboard-interactive", "password", "keyboard-interactive,publickey"]
)
def test_other_methods_ask_too_or_take_the_password_of_the_option(site, methods):
    site.serve(f"AuthenticationMethods {methods}", hosts=1)
    status, asked, shown = site.typed("audit", answers=[CODE])
    assert (status, asked) == (0, ["web1"]), shown
    words = (*site.words, "audit", "--prompt-for-login-password")
    status, shown = typed(site.bed, *words, answers=[("SSH auth: ", LASTING)], inventory=None)
    assert (status, ASKS in shown) == (0, False), shown


@pytest.mark.long
@on_current
def test_nothing_is_asked_in_batch_mode_or_in_place_of_a_refused_key(site):
    site.serve(ssh="BatchMode yes", hosts=1)
    status, asked, shown = site.typed("audit", answers=[])
    assert (status, asked, "BatchMode" in shown) == (3, [], True), shown
    site.serve("AuthenticationMethods any\nAuthorizedKeysFile none", hosts=1)
    status, asked, shown = site.typed("audit", answers=[])
    assert (status, asked) == (3, []), shown
    assert "no key or password was accepted" in " ".join(shown.split())


@pytest.mark.long
def test_sudo_rs_is_understood(tmp_path):
    lab = fresh(f"r{SLOT}", hosts=1, subnet=f"10.99.{200 + SLOT}.0/24", engines=[CURRENT], like=["ubuntu"])
    with bed_of(lab, tmp_path) as bed:
        assert "sudo-rs" in bed.do("host1", "sudo --version 2>&1")
        words = ("networks", "-H", "pwops@host1")
        assert "without a terminal, set FABRIC_SUDO_PASSWORD" in bed.fab(*words).said
        assert "does not take the password" in bed.fab(*words, environment={"FABRIC_SUDO_PASSWORD": "x"}).said
        bed.fab(*words, environment={"FABRIC_SUDO_PASSWORD": SUDO_PASSWORD}).ok()
        bed.fab("networks", "-H", "ops@host1").ok()
