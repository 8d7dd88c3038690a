"""A backup that is empty, cut off or damaged is refused before a fail-over begins.

The samples are what the programs in their names wrote for a few small tables.
"""

import bz2
import gzip
import io
import lzma
import random
import sqlite3
import subprocess
import sys
import tarfile
import tracemalloc
import zipfile
from contextlib import closing
from pathlib import Path

import lz4.frame
import pytest

from overweave.core.errors import UsageError
from overweave.projects.backups import check, content
from overweave.projects.backups.check import judge_content, require_backup, warn_of_backup
from overweave.projects.backups.content import Content, CutOff, Damaged, Empty, Flaw

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

SAMPLES = {path.name: path.read_bytes() for path in (Path(__file__).parent / "backup_samples").iterdir()}
DUMP = SAMPLES["postgres-18.sql"]
HALF = DUMP[: len(DUMP) // 2]
POSTGRES = b"""\
--
-- PostgreSQL database dump
--
\\restrict abc

SET statement_timeout = 0;
SELECT pg_catalog.set_config('search_path', '', false);
-- PostgreSQL database dump complete
\\unrestrict abc
"""
MARIADB = b"""\
/*M!999999\\- enable the sandbox mode */
/*!40101 SET NAMES utf8mb4 */;
"""
SQLITE = b"PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCOMMIT;\n"
TABLE = b"CREATE TABLE orders (n integer);\n"
PSQL = "psql -v ON_ERROR_STOP=1"
COMPRESSORS = [gzip.compress, bz2.compress, lzma.compress, zstd.compress, lz4.frame.compress]
WAYS_TO_SAVE = {
    "as it is": bytes,
    "from a terminal": lambda text: b"Warning: a password is insecure\r\n" + text.replace(b"\n", b"\r\n"),
    "with a BOM": lambda text: text.decode().encode("utf-8-sig"),
    "by PowerShell": lambda text: text.decode().replace("\n", "\r\n").encode("utf-16"),
}


def judge(data):
    return judge_content(Content(io.BytesIO(data).read, io.BytesIO(data)))


def list_accepted_cuts(data, start, step=1):
    """Return the lengths at which the first part of a backup counts as whole, or as unknown."""
    accepted = []
    for length in range(start, len(data), step):
        try:
            judge(data[:length])
            accepted.append(length)
        except Flaw:
            pass
    return accepted


def pack_tar(*files, kind=tarfile.PAX_FORMAT):
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w", format=kind) as archive:
        folder = tarfile.TarInfo("data")
        folder.type = tarfile.DIRTYPE
        archive.addfile(folder)
        for number, data in enumerate(files):
            entry = tarfile.TarInfo(f"data/{'long' * 30}{number}")
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def pack_zip(*files, method=zipfile.ZIP_DEFLATED):
    with zipfile.ZipFile(packed := io.BytesIO(), "w", method) as archive:
        for number, data in enumerate(files):
            archive.writestr(str(number), data)
    return packed.getvalue()


@pytest.mark.parametrize("pack", [bytes, gzip.compress, lzma.compress])
@pytest.mark.parametrize(
    "preamble", [b"", b"\r\n", POSTGRES, POSTGRES.replace(b"\n", b"\r\n"), MARIADB, SQLITE]
)
def test_dump_is_empty_unless_it_has_a_row(pack, preamble):
    with pytest.raises(Empty):
        judge(pack(preamble))
    with pytest.raises(Empty):
        judge(pack(preamble + TABLE))
    judge(pack(preamble + TABLE + b"INSERT INTO orders VALUES (1);\n"))


@pytest.mark.parametrize("data", [SAMPLES["postgres-18-empty.dump"], pack_tar(), pack_zip(), bytes(10240)])
def test_archive_without_content_is_empty(data):
    with pytest.raises(Empty):
        judge(data)


@pytest.mark.parametrize("save", WAYS_TO_SAVE.values(), ids=WAYS_TO_SAVE)
@pytest.mark.parametrize(
    "name", [name for name in sorted(SAMPLES) if ".sql" in name and "compact" not in name]
)
def test_sql_dump_is_whole_only_with_its_closing_lines(name, save):
    dump = SAMPLES[name]
    assert judge(save(dump)).has_end
    line_ends = [index + 1 for index, byte in enumerate(dump) if byte == ord("\n")]
    last_line = dump.rstrip(b"-\n").rindex(b"\n") + 1
    for length in (*line_ends, *range(0, len(dump), 41)):
        if dump.index(b"CREATE") < length < last_line + 5:
            with pytest.raises(CutOff):
                judge(save(dump[:length]))


def test_dump_that_is_cut_within_its_key_is_refused():
    assert list_accepted_cuts(DUMP.rstrip(), len(DUMP) - 150) == []
    assert judge(DUMP.rstrip()).has_end


def test_dump_without_the_lines_of_restrict_is_whole():
    older = b"".join(line for line in DUMP.splitlines(keepends=True) if b"restrict " not in line)
    assert judge(older).has_end


def test_each_of_several_dumps_in_a_file_must_be_whole():
    assert judge(SAMPLES["postgres-18-all.sql"] + DUMP + b"ANALYZE;\n").has_end
    for data in (DUMP + HALF, HALF + b"\n" + DUMP, HALF + bytes(9000)):
        with pytest.raises(CutOff, match="without the closing line `-- PostgreSQL database dump complete`"):
            judge(data)


def test_closing_line_is_found_across_chunks_and_after_a_long_line():
    head, mark, rest = DUMP.partition(b"\n-- PostgreSQL database dump complete")
    for shift in range(0, 45, 4):
        filler = b"x" * (2 * content.CHUNK_BYTES - len(head) - shift)
        assert judge(head + filler + mark + rest).has_end


def test_compact_dump_of_mysql_has_no_end_but_must_finish_its_statement():
    dump = SAMPLES["mysql-9-compact.sql"]
    assert judge(dump)[:2] == ("a dump of MySQL or MariaDB", False)
    with pytest.raises(CutOff, match="within a statement"):
        judge(dump[: dump.index(b"VALUES")])


def test_dump_of_sqlite_that_met_errors_is_damaged():
    with pytest.raises(Damaged, match="ROLLBACK"):
        judge(SAMPLES["sqlite.sql"].replace(b"COMMIT;", b"ROLLBACK; -- due to errors"))


@pytest.mark.parametrize("name", ["postgres-15.dump", "postgres-18.dump"])
def test_archive_of_pg_dump_is_whole_only_with_all_its_blocks(name):
    archive = SAMPLES[name]
    assert judge(archive)[:2] == ("an archive of pg_dump", True)
    assert list_accepted_cuts(archive, 5, 23) == list_accepted_cuts(archive, len(archive) - 200) == []
    for spoiled in (archive.replace(b"\n", b"\r\n"), archive.decode("latin-1").encode("utf-16")):
        with pytest.raises(Flaw):
            judge(spoiled)
    assert not judge(archive[:6] + b"\x63" + archive[7:]).has_end


def test_snapshot_of_redis_is_whole_only_with_its_mark():
    assert judge(SAMPLES["redis.rdb"]).has_end
    assert judge(SAMPLES["redis-piped.rdb"]).has_end
    assert list_accepted_cuts(SAMPLES["redis.rdb"], 9) == []


def test_database_of_sqlite_is_whole_only_with_all_its_pages(tmp_path):
    with closing(sqlite3.connect(file := tmp_path / "db")) as database:
        database.executescript("create table t (a); insert into t values (zeroblob(9000))")
    assert judge(file.read_bytes()).has_end
    assert list_accepted_cuts(file.read_bytes(), 16, 16) == []


@pytest.mark.parametrize("compress", COMPRESSORS)
def test_compression_and_its_content_must_both_be_whole(compress):
    packed = compress(DUMP)
    assert judge(packed).has_end
    assert judge(compress(HALF) + compress(DUMP[len(HALF) :])).has_end
    assert list_accepted_cuts(packed, 6, 7) == list_accepted_cuts(packed, len(packed) - 20) == []
    for data in (compress(HALF), compress(TABLE) + packed[:-30], compress(pack_tar(DUMP, DUMP))[:-1]):
        with pytest.raises(CutOff):
            judge(data)
    with pytest.raises(Flaw):
        judge(packed[:20] + bytes(len(packed) - 20))


@pytest.mark.parametrize("kind", [tarfile.PAX_FORMAT, tarfile.GNU_FORMAT])
def test_tar_is_whole_only_with_its_closing_block(kind):
    archive = pack_tar(bytes(2000), HALF, kind=kind)
    assert judge(archive)[:2] == ("a tar archive", True)
    assert list_accepted_cuts(archive[: len(archive.rstrip(b"\0")) + 512], 512, 64) == []
    with pytest.raises(Damaged):
        judge(pack_tar(DUMP, DUMP, kind=kind).replace(b"\n", b"\r\n"))


@pytest.mark.parametrize("kind", ["gnu", "posix"])
def test_tar_with_holes_and_links_is_whole(tmp_path, kind):
    with open(tmp_path / "holes", "wb") as file:
        for number in range(40):
            file.seek(number << 16)
            file.write(b"data")
    (tmp_path / "link").hardlink_to(tmp_path / "holes")
    packed = subprocess.check_output(["tar", "-cS", f"--format={kind}", "-C", tmp_path, "."])
    assert judge(packed).has_end


def test_zip_is_whole_only_with_its_list_and_right_checksums():
    archive = pack_zip(pack_zip(TABLE), HALF, method=zipfile.ZIP_STORED)
    assert judge(archive)[:2] == ("a zip archive", True)
    assert list_accepted_cuts(archive, 4) == []
    with pytest.raises(Damaged, match="CRC"):
        judge(archive.replace(b"CREATE", b"create"))


@pytest.mark.parametrize("pack", [pack_tar, pack_zip])
def test_archive_of_a_single_file_stands_for_that_file(pack):
    assert judge(pack(gzip.compress(DUMP))).name.startswith("a dump of PostgreSQL in gzip in a ")
    with pytest.raises(CutOff, match="closing line"):
        judge(pack(HALF))


def test_folder_with_only_a_placeholder_is_a_whole_backup(tmp_path):
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        archive.mkdir("uploads")
        archive.writestr("uploads/.gitkeep", "")
    assert judge(packed.getvalue()).has_end
    (tmp_path / ".gitkeep").touch()
    assert judge(subprocess.check_output(["tar", "-c", "-C", tmp_path, "."])).has_end


def test_unknown_wrapper_is_not_taken_for_the_dump_that_shows_in_it():
    assert not judge(b"\x02\x21\x4c\x18\x10\x31\0\0" + HALF).has_end


def test_layers_beyond_the_limit_count_as_unknown():
    data = HALF
    for _ in range(check.MAX_LAYERS + 1):
        data = gzip.compress(data)
    assert not judge(data).has_end


def test_spoiled_backups_raise_nothing_but_flaws():
    chance = random.Random(1)
    backups = [*SAMPLES.values(), pack_tar(DUMP), pack_zip(DUMP), *(pack(DUMP) for pack in COMPRESSORS)]
    refused = 0
    for backup in sorted(backups) * 20:
        spoiled = bytearray(backup)
        for _ in range(5):
            spoiled[chance.randrange(len(spoiled))] = chance.randrange(256)
        try:
            judge(bytes(spoiled))
        except Flaw:
            refused += 1
    assert refused > 100


@pytest.mark.parametrize("compress", [gzip.compress, zstd.compress, lz4.frame.compress])
def test_memory_does_not_grow_with_the_content(compress):
    packed = compress(HALF) + compress(b"x" * (32 << 20)) * 2 + compress(DUMP[len(HALF) :])
    tracemalloc.start()
    try:
        assert judge(packed).has_end
        assert tracemalloc.get_traced_memory()[1] < 16 << 20
    finally:
        tracemalloc.stop()


def test_refusal_names_the_option_that_skips_the_check(tmp_path):
    (file := tmp_path / "dump").write_bytes(HALF)
    with pytest.raises(UsageError, match="dump is cut off: it is a dump of PostgreSQL without") as refusal:
        require_backup(str(file), PSQL)
    assert "--skip-backup-check" in refusal.value.hint
    found = require_backup(str(file), PSQL, skip_check=True)
    assert [*warn_of_backup("dump", found, skip_check=True)] == ["dump is not checked, and may be cut off"]


def test_unknown_format_passes_and_is_said_to_have_no_end(tmp_path):
    (file := tmp_path / "dump").write_text("SET key value\n")
    (warning,) = warn_of_backup("dump", require_backup(str(file), "redis-cli"))
    assert warning.startswith("dump may be cut off")


def test_dump_in_utf16_needs_a_command_that_converts_it(tmp_path):
    (file := tmp_path / "dump").write_bytes(WAYS_TO_SAVE["by PowerShell"](DUMP))
    with pytest.raises(UsageError, match="is in UTF-16"):
        require_backup(str(file), PSQL)
    assert require_backup(str(file), "iconv -f UTF-16 -t UTF-8 | " + PSQL).has_end


def test_file_is_read_with_progress_and_only_once_until_it_changes(tmp_path, monkeypatch):
    monkeypatch.setattr(check, "PROGRESS_SECONDS", -1)
    (file := tmp_path / "dump").write_bytes(DUMP)
    shown = []
    require_backup(str(file), PSQL, show=shown.append)
    assert shown[0].startswith(f"checking {file}: 0 kB of ")
    assert shown[-1] == f"{file} is whole: a dump of PostgreSQL"
    require_backup(str(file), PSQL, show=pytest.fail)
    file.write_bytes(HALF)
    with pytest.raises(UsageError, match="cut off"):
        require_backup(str(file), PSQL)
