"""Inserts 50 rows a second, and prints the number of each acknowledged one, which is its time in µs."""

import contextlib
import time

import psycopg2  # type: ignore[import-untyped]  # Only the image has it.

SETTINGS = {"host": "db", "user": "postgres", "connect_timeout": 2, "tcp_user_timeout": 2000}

while True:
    with contextlib.suppress(psycopg2.Error), contextlib.closing(psycopg2.connect(**SETTINGS)) as database:
        database.autocommit = True
        database.cursor().execute("create table if not exists entries (number bigint)")
        while True:
            database.cursor().execute("insert into entries values (%s)", [number := time.time_ns() // 1000])
            print(number)
            time.sleep(0.02)
    time.sleep(0.1)
