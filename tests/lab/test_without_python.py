"""Hosts that lack an interpreter: host1 has no Perl, host2 can install Python, and host3 can't."""

from __future__ import annotations

import pytest
from tests.lab import swarms
from tests.lab.bed import GREEN, NOTHING_TO_DO, differences

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

NO_PERL = """\
rm /usr/bin/perl
echo 'AllowTcpForwarding no' >> /etc/ssh/sshd_config
systemctl reload ssh
"""
# A package of the host's own interpreter, in a repository of its own.
OFFER_PYTHON = """\
mkdir -p /srv/python/tree/DEBIAN /srv/python/tree/usr/bin
cd /srv/python
cp "$(readlink -f /usr/bin/python3)" tree/usr/bin/
printf '%s\\n' 'Package: python3' 'Version: 1' 'Architecture: all' 'Maintainer: lab' 'Description: lab' \\
  > tree/DEBIAN/control
dpkg-deb -Znone -b tree python3.deb
sum=$(sha256sum python3.deb | cut -d ' ' -f 1)
printf 'Filename: ./python3.deb\\nSize: %s\\nSHA256: %s\\n' "$(stat -c %s python3.deb)" "$sum" |
  cat tree/DEBIAN/control - > Packages
echo 'deb [trusted=yes lang=none] file:/srv/python ./' >> /etc/apt/sources.list
"""
NO_PYTHON = 'apt-get -qq -y purge "$(basename "$(readlink -f /usr/bin/python3)")-minimal"'
PYTHONS = "ls /usr/bin | grep '^python' || :"


def test_python_is_installed_where_that_is_possible_and_the_overlay_works_everywhere(tmp_path):
    with swarms.hosts_with("28", tmp_path) as bed:
        bed.do("host1", NO_PERL)
        bed.do("host2", OFFER_PYTHON)
        for name in ("host2", "host3"):
            bed.do(name, NO_PYTHON)
            assert bed.do(name, PYTHONS) == ""
        before = bed.state()

        ran = bed.deploy().ok()
        assert GREEN in ran.out
        (warning,) = (line for line in ran.err.splitlines() if "Python could not be installed" in line)
        assert "host3" in warning
        assert bed.do("host2", PYTHONS)
        assert bed.deploy().ok().out == NOTHING_TO_DO
        skipped = [line for line in bed.prove(GREEN).out.splitlines() if "Python" in line]
        assert skipped
        assert all("host3" in line and "host1" not in line and "host2" not in line for line in skipped)

        bed.do("host3", "systemctl restart overweave-boot")
        journal = "journalctl -u overweave-boot -o cat"
        wait_for(lambda: "all there" in bed.do("host3", journal), 60, "the end of the boot unit")

        bed.fab("destroy-overlay", "--yes").ok()
        assert bed.do("host2", PYTHONS) == ""
        assert differences(before, bed.state()) == []
