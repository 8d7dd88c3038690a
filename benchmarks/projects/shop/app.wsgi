import contextlib
import os

import psycopg2


def application(request, start_response):
    request["wsgi.input"].read()
    with contextlib.closing(psycopg2.connect(host="db", user="postgres")) as database:
        database.cursor().execute("select pg_sleep(0.2)")
    body = f"web {os.environ['VERSION']}".encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
