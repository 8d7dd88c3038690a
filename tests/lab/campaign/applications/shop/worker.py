"""Writes a receipt for each order. It waits for its database at the start, and exits when it loses it."""

import ctypes
import os
import shutil
import signal
import sys
import time
from pathlib import Path

import psycopg2


def connect():
    while True:
        try:
            return psycopg2.connect(tcp_user_timeout=8000, keepalives_idle=3, keepalives_interval=1)
        except psycopg2.OperationalError as error:
            print(error)
            time.sleep(1)


def trigger_bugs(item):
    if item == "poison" or os.environ["VERSION"] == "broken":
        raise ValueError(f"bad order in postgresql://shop:{os.environ['PGPASSWORD']}@db")
    if item == "segfault":
        time.sleep(4)
        ctypes.string_at(0)
    elif item == "huge":
        print(len(b"x" * 200_000_000))
    elif item == "quit":
        sys.exit(0)
    elif item == "deadlock":
        signal.pause()


def process_orders(cursor):
    cursor.execute("select id, item from orders where not done order by id")
    for number, item in cursor.fetchall():
        trigger_bugs(item)
        draft = Path(f"/tmp/{number}")
        draft.write_text(item)
        shutil.move(draft, f"/receipts/{number}")
        cursor.execute("update orders set done = true where id = %s", (number,))


signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
database = connect()
database.autocommit = True
while True:
    try:
        process_orders(database.cursor())
    except (OSError, psycopg2.DatabaseError) as error:
        if database.closed:
            raise
        print(error)
    time.sleep(0.5)
