"""A backup without content is refused before a fail-over begins."""

import gzip
import lzma

import pytest

from overweave.core.errors import UsageError
from overweave.projects.data.backups import require_backup

POSTGRES = b"""\
--
-- PostgreSQL database dump
--
\\restrict abc

SET statement_timeout = 0;
SELECT pg_catalog.set_config('search_path', '', false);
\\unrestrict abc
"""
MARIADB = b"""\
/*M!999999\\- enable the sandbox mode */
-- MariaDB dump
/*!40101 SET NAMES utf8mb4 */;
"""
TABLE = b"CREATE TABLE orders (n integer);\n"


@pytest.mark.parametrize("pack", [bytes, gzip.compress, lzma.compress])
@pytest.mark.parametrize("preamble", [b"", b"\r\n", POSTGRES, POSTGRES.replace(b"\n", b"\r\n"), MARIADB])
def test_dump_is_empty_unless_it_has_more_than_its_preamble(tmp_path, pack, preamble):
    (file := tmp_path / "dump").write_bytes(pack(preamble))
    with pytest.raises(UsageError, match="is empty"):
        require_backup(str(file), "psql")
    file.write_bytes(pack(preamble + TABLE))
    require_backup(str(file), "psql")


def test_commands_of_redis_are_no_preamble(tmp_path):
    (file := tmp_path / "dump").write_text("SET key value\n")
    require_backup(str(file), "redis-cli")


def test_archive_that_breaks_off_at_once_is_refused(tmp_path):
    (file := tmp_path / "dump").write_bytes(gzip.compress(TABLE)[:15])
    with pytest.raises(UsageError, match="can't be read"):
        require_backup(str(file), "psql")
