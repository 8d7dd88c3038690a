"""Looks for a row in a dump in SQL. A server that gets only tables starts as empty as one that gets none."""

from __future__ import annotations

import re

MARK = re.compile(
    rb"\n(?:(?P<row>(?:INSERT|REPLACE) (?!INTO \"?sqlite_)|SELECT pg_catalog\.lo_open|\t<row>"
    rb"|COPY .* FROM '(?!\$\$PATH\$\$))"
    rb"|(?P<copy>COPY (?!.* FROM ').*)"
    rb"|(?:USE `|<database name=\")(?P<database>[^`\"\n]*)"
    rb"|(?P<routine>DELIMITER ;;)"
    rb"| {4}AS (?P<quote>\$\w*\$)(?=.{0,200}\n))"
)
"""A line with a row, one that rows may follow, one that says which database of MySQL the next ones are for,
or the start of a routine, whose statements a restore does not run."""
END_OF_COPY = re.compile(rb"\n\\\.\r*(\n|\Z)")
SERVER_DATABASES = (b"mysql", b"sys")
"""`mysqldump --all-databases` has their rows even if the server has nothing else."""
FIRST_TABLE = re.compile(rb"(?i)\A(\s*(--.*\n|BEGIN( TRANSACTION)?;|DROP TABLE .*;))*\s*CREATE TABLE ")
POSSIBLE_ROW = re.compile(rb"(?i)\b(INSERT|REPLACE|COPY|LOAD|SELECT|VALUES)\b|^[\\.]", re.MULTILINE)


class RowSearch:
    """Looks through the parts of a dump for the first row. Each line of a part follows a line feed."""

    def __init__(self) -> None:
        self.has_found = False
        self._database = b""
        self._is_in_copy = False
        self._end_of_routine = b""

    def read(self, lines: bytes) -> bool:
        position = 0
        while not self.has_found and position < len(lines) - 1:
            if self._end_of_routine:
                if (position := lines.find(self._end_of_routine, position)) < 0:
                    break
                self._end_of_routine = b""
            elif self._is_in_copy:
                self.has_found, self._is_in_copy = not END_OF_COPY.match(lines, position), False
            elif mark := MARK.search(lines, position):
                self._note_mark(mark)
                position = mark.end()
            else:
                break
        return self.has_found

    def _note_mark(self, mark: re.Match[bytes]) -> None:
        if mark["row"]:
            self.has_found = self._database not in SERVER_DATABASES
        elif mark["copy"]:
            self._is_in_copy = True
        elif mark["database"] is not None:
            self._database = mark["database"]
        else:
            self._end_of_routine = mark["quote"] or b"\nDELIMITER ;"


def has_only_tables(text: bytes) -> bool:
    """Return whether a script of no known program makes tables, and has nothing that could fill one."""
    return bool(FIRST_TABLE.match(text)) and not POSSIBLE_ROW.search(text)
