"""Only the packages of Overweave's own transaction are removed, with the real apt and dpkg."""

from __future__ import annotations

import pytest

from overweave.core.command import change_script
from overweave.remote.packages import LIST, OWN, command

pytestmark = pytest.mark.lab

TOOLS, PROGRAM = "wireguard-tools", "wireguard-go"
DUMMY = """\
dummy() { # NAME DEPENDS
  mkdir -p /tmp/dummies/$1/DEBIAN
  printf '%s\\n' "Package: $1" "Version: 1" "Architecture: all" "Maintainer: lab" "Depends: ${2:-dpkg}" \\
    "Description: dummy" > /tmp/dummies/$1/DEBIAN/control
  dpkg-deb -b /tmp/dummies/$1 > /dev/null
}
"""
# The other program gets the lock just before our apt does.
OVERTAKEN = """\
dummy upgraded; dummy new
dpkg -i /tmp/dummies/upgraded.deb; dpkg --unpack /tmp/dummies/upgraded.deb
cat > /usr/local/bin/apt-get << 'END'
#!/bin/sh
rm /usr/local/bin/apt-get
dpkg --configure upgraded && dpkg -i /tmp/dummies/new.deb && exec /usr/bin/apt-get "$@"
END
chmod +x /usr/local/bin/apt-get
"""
HOLD = """\
cp /usr/bin/perl /tmp/dummies/other-apt
systemd-run --quiet --collect --unit other-apt /tmp/dummies/other-apt -MFcntl -e '
  open F, ">>", "/var/lib/dpkg/lock-frontend"; $lock = pack "sx30", F_WRLCK; fcntl F, F_SETLKW, $lock; sleep'
until grep -q " $(systemctl show -p MainPID --value other-apt) " /proc/locks; do sleep 0.1; done
"""
EARLIER_APT = "apt-get -qq -y -o DPkg::Lock::Timeout=60 -o Dpkg::Use-Pty=0 --no-install-recommends"
CLEAN = f"""\
systemctl stop other-apt 2> /dev/null || :
rm -rf /tmp/dummies /usr/local/bin/apt-get {LIST} /var/lib/dpkg/info/{TOOLS}.prerm
rmdir /var/lib/overweave 2> /dev/null || :
dpkg --purge upgraded new needs {TOOLS} {PROGRAM} 2> /dev/null
"""
WAITING = "waiting for the package lock, which is held by other-apt (pid "


@pytest.fixture
def do(clean):
    clean.do("host1", "mkdir -p /tmp/dummies")
    yield lambda text: clean.do("host1", DUMMY + text)
    clean.do("host1", CLEAN)


def script(action, *packages):
    return change_script(*command(action, "apt-get", packages)).shell()


def states(do):
    listed = do("dpkg-query -W -f '${Package} ${db:Status-Abbrev}\\n'")
    found = dict(line.split() for line in listed.splitlines())
    return {name: found[name] for name in ("upgraded", "new", "needs", TOOLS, PROGRAM) if name in found}


def test_what_another_run_installs_at_the_same_time_stays(do):
    do(OVERTAKEN)
    do(script("install", TOOLS, PROGRAM))
    assert do(OWN.shell()).split() == [PROGRAM, TOOLS]
    do(script("remove"))
    assert states(do) == {"upgraded": "ii", "new": "ii"}


def test_a_rollback_removes_only_what_its_own_step_has_installed(do):
    do(script("install", TOOLS))
    do(script("install", PROGRAM))
    do(script("undo", PROGRAM))
    assert states(do) == {TOOLS: "ii"}
    assert do(OWN.shell()).split() == [TOOLS]


def test_a_package_that_another_one_needs_stays_and_is_not_marked_for_removal(do):
    do(script("install", TOOLS, PROGRAM))
    do(f"dummy needs {TOOLS}; dpkg -i /tmp/dummies/needs.deb")
    assert do(script("remove")).strip() == f"{TOOLS} stays: other packages need it"
    assert states(do) == {"needs": "ii", TOOLS: "ii"}


@pytest.mark.long
def test_a_removal_that_fails_says_so_and_keeps_its_list(do):
    do(script("install", TOOLS))
    refuse = f"/var/lib/dpkg/info/{TOOLS}.prerm"
    do(f"printf '#!/bin/sh\\necho not today; exit 1\\n' > {refuse}; chmod +x {refuse}")
    said = do(f"{script('remove')} 2>&1 || echo status $?")
    assert "not today" in said
    assert said.strip().endswith("status 1")
    do(f"rm {refuse}; {script('remove')}")
    assert states(do) == {}


@pytest.mark.parametrize("history", [True, False], ids=["with apt's history", "without"])
def test_the_list_of_an_earlier_version_counts_only_where_it_is_confirmed(do, history):
    do(f"dummy new; dpkg -i /tmp/dummies/new.deb; {EARLIER_APT} install {TOOLS}")
    do(f"apt-get -y install {PROGRAM}")
    do("gzip -f /var/log/apt/history.log" if history else "rm /var/log/apt/history.log*")
    listed = f"new nftables {TOOLS} {PROGRAM if history else ''}"
    do(f"mkdir -p /var/lib/overweave; printf '%s\\n' {listed} > {LIST}")
    assert do(OWN.shell()).split() == [TOOLS]
    assert "new stays: nothing shows that Overweave has installed it" in do(script("remove"))
    assert states(do) == {"new": "ii", PROGRAM: "ii"}
    assert do("command -v nft")


@pytest.mark.long
def test_a_held_lock_is_named_and_waited_for(clean, do):
    def while_locked(*words):
        do(HOLD)
        run = clean.start(*words, inventory=clean.inventory)
        seen = any(WAITING in line for line in run.stderr)
        do("systemctl stop other-apt")
        out, err = run.communicate()
        assert (seen, run.returncode) == (True, 0), out + err

    while_locked("deploy-overlay", "--encrypt", "--yes")
    assert states(do)[TOOLS] == "ii"
    while_locked("destroy-overlay", "--yes")
    assert states(do) == {}
