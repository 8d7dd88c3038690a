<?php
if (pg_query(pg_connect("host=db user=postgres"), "select pg_sleep(0.2)")) {
    echo "php ", getenv("VERSION");
}
