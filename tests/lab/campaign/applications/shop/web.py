"""Takes an order at /order, and says at /NUMBER whether it is done. /health only connects to the database."""

import contextlib

import psycopg2


def application(request, start_response):
    page = request["PATH_INFO"][1:]
    with contextlib.closing(psycopg2.connect(options="-c statement_timeout=2s")) as database, database:
        cursor = database.cursor()
        if page == "health":
            cursor.execute("select 'ok'")
        elif page == "order":
            cursor.execute("insert into orders (item) values (repeat('book', 5000)) returning id")
        else:
            cursor.execute("select done from orders where id = %s", (page,))
        body = str(cursor.fetchone()[0]).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
