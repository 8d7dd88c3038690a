"""A backup counts only if it has a row, a document or a key, and its restore hides no errors.

The files in backups_without_data/ are what the programs in their names wrote for a server without any row.
"""

import gzip
import random
import re
import shlex
import sqlite3
import subprocess
import tarfile
from contextlib import closing
from pathlib import Path

import anycrc
import pytest
from tests.unit.projects.test_backups import (
    DUMP,
    PSQL,
    SAMPLES,
    judge,
    list_accepted_cuts,
    pack_tar,
    pack_zip,
)

from overweave.core.errors import UsageError
from overweave.projects.backups import restore_commands
from overweave.projects.backups.check import require_backup, warn_of_command
from overweave.projects.backups.content import CHUNK_BYTES, CutOff, Empty, Message

WITHOUT_DATA = {
    path.name: path.read_bytes() for path in (Path(__file__).parent / "backups_without_data").iterdir()
}
CLUSTER = SAMPLES["postgres-18-all.sql"]


@pytest.fixture
def save(tmp_path):
    def save_backup(data):
        (file := tmp_path / "backup").write_bytes(data)
        return str(file)

    return save_backup


def refuse(file, command):
    with pytest.raises(UsageError) as refusal:
        require_backup(file, command)
    return refusal.value


def read_advice(error):
    return shlex.split(error.hint.split("`")[1])[1]


def close_snapshot(body):
    return body + b"\xff" + anycrc.Model("CRC64-REDIS").calc(body + b"\xff").to_bytes(8, "little")


@pytest.mark.parametrize("pack", [bytes, gzip.compress, pack_tar, pack_zip])
@pytest.mark.parametrize("name", sorted(WITHOUT_DATA))
def test_backup_of_a_server_without_rows_is_empty(name, pack):
    with pytest.raises(Empty):
        judge(pack(WITHOUT_DATA[name]))


@pytest.mark.parametrize("name", sorted(SAMPLES.keys() - {"postgres-18-empty.dump"}))
def test_backup_with_data_is_recognized(name):
    assert "unknown" not in judge(SAMPLES[name]).name


def test_first_row_is_found_far_into_a_dump():
    head, mark, rest = DUMP.partition(b"\nCREATE TABLE")
    assert judge(head + b"\nCREATE ROLE a;" * (CHUNK_BYTES // 7) + mark + rest).has_end


@pytest.mark.parametrize("shift", range(-6, 3))
def test_first_line_of_a_table_is_judged_across_chunks(shift):
    head, mark, rest = WITHOUT_DATA["postgres-15-tables.sql"].partition(b"FROM stdin;\n")
    start = b"\n" * (CHUNK_BYTES + shift - len(head + mark))
    head = head.replace(b"\nCREATE TABLE", start + b"\nCREATE TABLE", 1) + mark
    with pytest.raises(Empty):
        judge(head + rest)
    for row in (b"1\n", b"\n"):
        assert judge(head + row + rest).has_end


@pytest.mark.parametrize("name", ["mariadb-10.sql", "mysql-9.sql", "mysql-9-compact.sql"])
def test_dump_of_mysql_needs_a_row_outside_its_routines(name):
    routine = b"DELIMITER ;;\nCREATE PROCEDURE p() BEGIN\nINSERT INTO t VALUES (1);\nEND ;;\nDELIMITER ;\n"
    tables = re.sub(rb"(?ms)^INSERT .*?;\n", b"", SAMPLES[name]) + routine
    with pytest.raises(Empty):
        judge(tables)
    assert "MySQL" in judge(tables + b"INSERT INTO t VALUES (1);\n").name


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
@pytest.mark.parametrize(
    "table",
    [
        "table t (a integer primary key autoincrement)",
        "table t (a primary key) without rowid",
        "virtual table t using fts5(a)",
    ],
)
def test_database_of_sqlite_needs_a_row(tmp_path, table, pack):
    with closing(sqlite3.connect(file := tmp_path / "db")) as database:
        database.executescript(f"create {table}")
        with pytest.raises(Empty, match="no row"):
            judge(pack(file.read_bytes()))
        database.executescript("insert into t values (1)")
    assert judge(pack(file.read_bytes())).has_end


def test_archive_of_mongodump_needs_a_document_of_the_user():
    def block(*documents):
        return b"".join((len(body) + 4).to_bytes(4, "little") + body for body in documents) + b"\xff" * 4

    names = b"\x02db\0\5\0\0\0shop\0\x02collection\0\2\0\0\0t\0"
    opening, closing_block = b"\x6d\xe2\x99\x81" + block(b"\0", names), block(names + b"\x08EOF\0\1")
    with pytest.raises(Empty, match="no document"):
        judge(opening + closing_block)
    assert judge(opening + block(names + b"\x08EOF\0\0", b"\0") + closing_block).has_end


def test_tables_of_the_server_itself_are_no_data():
    def use(database):
        return SAMPLES["mariadb-10.sql"].replace(b"\nDROP TABLE", b"\nUSE `%b`;\nDROP TABLE" % database)

    with pytest.raises(Empty):
        judge(use(b"mysql"))
    assert judge(use(b"mysql") + use(b"shop")).has_end


def test_copy_of_sqlite_without_its_log_is_empty(tmp_path):
    with closing(sqlite3.connect(file := tmp_path / "db")) as database:
        database.executescript("pragma journal_mode = wal; create table t (a); insert into t values (1)")
        with pytest.raises(Empty, match="-wal"):
            judge(file.read_bytes())
        assert judge(pack_tar(file.read_bytes(), (tmp_path / "db-wal").read_bytes())).has_end
    assert judge(file.read_bytes()).has_end


@pytest.mark.parametrize("pack", [pack_tar, pack_zip])
def test_archive_needs_one_file_with_data(pack):
    with pytest.raises(Empty):
        judge(pack(b"", WITHOUT_DATA["redis-8.rdb"]))
    assert judge(pack(b"", WITHOUT_DATA["redis-8.rdb"], b"a picture")).has_end


def test_folder_of_mongodump_needs_a_collection_of_the_user(tmp_path):
    def pack(*names):
        with tarfile.open(file := tmp_path / "dump.tar", "w") as archive:
            for name in names:
                archive.add(__file__, f"dump/{name}")
        return file.read_bytes()

    own = ("admin/system.version.bson", "shop/orders.metadata.json", "prelude.json")
    with pytest.raises(Empty):
        judge(pack(*own))
    assert judge(pack(*own, "shop/orders.bson")).has_end


@pytest.mark.parametrize(
    "text",
    [
        "Usage: mysqldump [OPTIONS] database [tables]\nOR     mysqldump [OPTIONS] --all-databases\n",
        "mysqldump  Ver 9.6.0 for Linux on x86_64\n",
        "mysqldump: [Warning] Using a password on the command line interface can be insecure.\r\n"
        "mysqldump: Got error: 1045: Access denied for user 'root'@'localhost'\r\n",
        'pg_dump: error: connection to server failed: FATAL:  database "nope" does not exist\r\n',
        "\x1b[01mpg_dumpall: \x1b[0m\x1b[01;31merror: \x1b[0mconnection to server failed\r\n",
        "pg_dump exports a PostgreSQL database as an SQL script or to other formats.\n\nUsage:\n",
        '2027-01-05T14:52:29.525+0000\terror parsing command line options: unknown option "foo"\r\n',
        "sending REPLCONF capa eof\r\nREPLCONF capa error: NOAUTH Authentication required.\r\n",
        "OK\n",
        'OCI runtime exec failed: exec: "mysqldump": executable file not found in $PATH: unknown\r\n',
        "/bin/sh: 1: pg_dump: not found\n",
    ],
)
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_message_of_a_program_is_refused(save, pack, text):
    with pytest.raises(Message):
        judge(pack(text.encode()))
    error = refuse(save(pack(text.encode())), "cat > file")
    assert ("has only a program's message" in error.message, error.message.isprintable()) == (True, True)


@pytest.mark.parametrize(
    "data",
    [
        b"mysqldump: [Warning] Using a password is insecure.\r\nINSERT INTO `t` VALUES (1);\r\n",
        b"error,count\nfatal: disk,3\n",
        b"tar: Removing leading `/'\n\0\0binary",
        b"OK 1\nOK 2\n",
    ],
)
def test_data_that_resembles_a_message_passes(data):
    assert not judge(data).has_end


def test_snapshot_of_redis_is_verified_by_its_checksum():
    piped = SAMPLES["redis-8-piped.rdb"]
    assert judge(piped).has_end
    assert list_accepted_cuts(piped[:-40], 9) == []
    with pytest.raises(CutOff, match="checksum"):
        judge(piped.replace(b"return 1", b"return 2"))
    assert not judge(SAMPLES["redis-7-no-checksum.rdb"]).has_end


def test_long_snapshot_of_redis_is_verified_across_chunks():
    for shift in range(-60, 20, 7):
        snapshot = close_snapshot(b"REDIS0011\xfe\0" + random.Random(1).randbytes(CHUNK_BYTES + shift))
        assert judge(snapshot).has_end


def test_settings_of_a_module_are_no_key():
    settings = (
        b"REDIS0012\xf7\x81" + bytes(range(8)) + b"\x02\x02\x02\x40\x80\x05\x02ab\x04" + bytes(8) + b"\0"
    )
    with pytest.raises(Empty):
        judge(close_snapshot(settings))
    assert judge(close_snapshot(settings + b"\xfe\0\0\x01a\x01b")).has_end


def test_archive_of_mongodump_is_whole_only_with_all_its_collections():
    archive = SAMPLES["mongo-8-oplog.archive"]
    assert judge(archive).has_end
    assert list_accepted_cuts(archive, 4) == []


@pytest.mark.parametrize(
    "command",
    [
        "psql -U postgres",
        "psql -1 -f -",
        "gunzip|/usr/bin/psql -v ON_ERROR_STOP=0",
        "psql --set ON_ERROR_STOP=off",
        "psql -v ON_ERROR_STOP=1 -c 'create database shop'\npsql shop",
        "su postgres -c 'psql shop'",
        "mongorestore --archive",
        "mariadb --force shop",
    ],
)
def test_command_that_skips_errors_is_refused_unless_the_check_is_skipped(save, command):
    assert "--restore is not safe" in refuse(save(DUMP), command).message
    assert "--restore is not safe" in refuse(save(b"encrypted"), command).message
    require_backup(save(DUMP), command, skip_check=True)
    assert len([*warn_of_command(command)]) == 1


@pytest.mark.parametrize(
    "command",
    [
        PSQL,
        "psql --set=ON_ERROR_STOP=on",
        "psql \\\n -vON_ERROR_STOP=1",
        f"su postgres -c '{PSQL}'",
        "psql -qc 'create database shop' && pg_restore -d shop",
        "(echo '\\set ON_ERROR_STOP on'; cat) | psql",
        "mongorestore --archive --stopOnError",
        "rm -f old; mysql shop",
        "tar -C /var/lib/mysql -x -f -",
        "echo 'unclosed",
    ],
)
def test_command_that_stops_at_errors_passes(save, command):
    assert require_backup(save(DUMP), command).has_end
    assert [*warn_of_command(command)] == []


@pytest.mark.parametrize(
    ("backup", "command"),
    [
        (CLUSTER, PSQL),
        (CLUSTER, "psql -U postgres"),
        (gzip.compress(CLUSTER), f"gunzip | {PSQL}"),
        (SAMPLES["postgres-13-create.sql"], "psql"),
        (SAMPLES["postgres-13.tar"], ""),
        (SAMPLES["mongo-8-oplog.archive"], "mongorestore --archive"),
        (SAMPLES["redis.rdb"], "cat > /data/dump.rdb"),
    ],
    ids=range(7),
)
def test_refusal_advises_a_command_that_passes(save, backup, command):
    advice = read_advice(refuse(file := save(backup), command))
    assert require_backup(file, advice).restore in advice


def test_advice_for_pg_dumpall_lets_roles_and_databases_exist_and_changes_no_row():
    rows = "COPY public.t (a) FROM stdin;\nDROP ROLE a;\nCREATE ROLE a;\n\\.\n"
    dump = f'DROP ROLE a;\nCREATE ROLE a;\n{rows}CREATE DATABASE "my shop" WITH TEMPLATE = template0;\n'
    assert subprocess.check_output(["sh", "-c", restore_commands.SED], input=dump, text=True) == (
        f"DO $$BEGIN CREATE ROLE a; EXCEPTION WHEN duplicate_object THEN END$$;\n{rows}"
        'DROP DATABASE IF EXISTS "my shop"; CREATE DATABASE "my shop" WITH TEMPLATE = template0;\n'
    )


def test_advice_for_redis_unpacks_the_snapshot_and_drops_its_delimiter(save):
    piped = SAMPLES["redis-8-piped.rdb"]
    found = require_backup(save(packed := gzip.compress(piped)), restore_commands.REDIS_SNAPSHOT)
    assert subprocess.check_output(["sh", "-c", f"{found.unpacking}cat"], input=packed) == piped[:-40]
