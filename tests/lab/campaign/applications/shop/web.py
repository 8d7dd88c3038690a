"""Shows a front page, takes an order at /order, and says at /NUMBER whether it is done.

/health only connects to the database. /status is for an uptime monitor: it tries an order, and looks at the
queue. Files in /tmp bring about the application's faults.
"""

import contextlib
import os
import time
from pathlib import Path

import psycopg2

OK, UNAVAILABLE = "200 OK", "503 Service Unavailable"
WARM_AT = time.monotonic() + (20 if os.environ["VERSION"] == "slow" else 0)


def has_fault(name):
    return Path("/tmp", name).exists()


def ask(statement, *values, keep=True):
    with contextlib.closing(psycopg2.connect(options="-c statement_timeout=2s")) as database:
        cursor = database.cursor()
        cursor.execute(statement, values)
        if keep:
            database.commit()
        return cursor.fetchone()[0]


def render_front_page():
    if os.environ["VERSION"] == "incomplete":
        raise FileNotFoundError("templates/front.html")
    if has_fault("stalled"):
        time.sleep(5)
        raise TimeoutError("the exchange rates have not come")
    if has_fault("busy"):
        time.sleep(2)
    padding = " " * (20_000_000 if has_fault("large") else 2000)
    return f"<html>{padding}<h1>Our books</h1>{ask('select count(*) from orders')} sold</html>"


def answer(page, agent):
    if page == "health":
        return OK, ask("select 'ok'")
    # The campaign's own visitor would take it for a lasting fault.
    if has_fault("hiccup") and "curl" not in agent:
        Path("/tmp/hiccup").unlink()
        return UNAVAILABLE, "Try again"
    if has_fault("maintenance") or time.monotonic() < WARM_AT:
        return UNAVAILABLE, "Back soon"
    if not page:
        return OK, render_front_page()
    if page == "order":
        return OK, ask("insert into orders (item) values (repeat('book', 5000)) returning id")
    if page == "status":
        ask("insert into orders (item) values ('') returning id", keep=False)
        late = ask("select count(*) from orders where not done and placed < now() - interval '6 s'")
        return UNAVAILABLE if late else OK, f"{late} orders are late"
    if page.isdigit():
        return OK, ask("select done from orders where id = %s", page)
    return "404 Not Found", "No such page"


def application(request, start_response):
    page = request["PATH_INFO"][1:]
    status, content = answer(page, request.get("HTTP_USER_AGENT", ""))
    body = str(content).encode()
    start_response(status, [("Content-Length", str(len(body)))])
    yield body[:1000]
    if not page and has_fault("torn"):
        raise KeyError("price")
    yield body[1000:]
