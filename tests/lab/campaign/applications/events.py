"""What happens to the shop. The events come from what wakes an operator, not from what `check` looks for.

nginx is on host 1, web on 1 and 2, the worker on 2, and the database on 3.
"""

from __future__ import annotations

from tests.lab.campaign.applications.steps import (
    Event,
    configure_nginx,
    cut_off_worker,
    edit_nginx,
    enter,
    in_web,
    on,
    order,
    recreate,
    restart,
    set_variables,
    sql,
    while_stopped,
)

DELETE_ORDERS = sql("delete from orders where not done")
RELOAD_NGINX = on(1, "kill -HUP $(pid nginx)")
RELOAD_DATABASE = on(3, "kill -HUP $(pid db)")
AWAIT_SICK_WEB = "for _ in $(seq 30); do docker ps | grep -q unhealthy && break; sleep 1; done"
RESET_NGINX = configure_nginx("")
BACK_TO_FIRST_WEB = (set_variables(WEB="1"), enter("up"))
PSQL_IN_BACKGROUND = "docker exec -d $(of db) psql -h 127.0.0.1 -U postgres -c"
SHUT_OUT = "DOCKER-USER -i eth0 -p tcp -m multiport --dports 80,443 -j DROP"

STOPS = (
    Event("worker killed", [on(2, "docker kill $(of worker)")], asks_all=True),
    Event("nginx removed", [on(1, "docker rm -f $(of nginx)")]),
    Event("database stopped and pruned", [on(3, "docker stop $(of db); docker container prune -f")]),
    Event("worker paused", [on(2, "docker pause $(of worker)")], undo=[on(2, "docker unpause $(of worker)")]),
    Event(
        "worker without a restart policy exits with 0",
        [on(2, "docker update --restart no $(of worker)"), order("quit")],
        listed=True,
        by_hand=[
            DELETE_ORDERS,
            on(2, "docker update --restart unless-stopped $(of worker)"),
            restart(2, "worker"),
        ],
    ),
    Event(
        "nginx's port taken during a restart",
        [
            on(1, "docker stop $(of nginx); docker run -d --name squatter -p 8080:80 stock:1 httpd -fh /tmp"),
            on(1, "! docker start $(of nginx)"),
        ],
        by_hand=[on(1, "docker rm -f squatter")],
    ),
    Event("worker taken off its network", [on(2, "docker network disconnect shop_default $(of worker)")]),
)
CRASHES = (
    Event("poison order", [order("poison")], by_hand=[DELETE_ORDERS], asks_all=True),
    Event("worker segfaults 4 s after each start", [order("segfault")], by_hand=[DELETE_ORDERS]),
    Event("worker out of memory", [order("huge")], by_hand=[DELETE_ORDERS]),
    Event("worker exits with 0 again and again", [order("quit")], by_hand=[DELETE_ORDERS]),
    Event(
        "release crashes at its first order",
        [set_variables(WORKER="broken"), enter("up"), set_variables(WORKER="1")],
        undo=[enter("up")],
    ),
    Event(
        "nginx restarted with a typo",
        [edit_nginx("events", "evnets"), restart(1, "nginx")],
        by_hand=[edit_nginx("evnets", "events")],
    ),
    Event(
        "chmod 777 on the database",
        [while_stopped(3, "db", "chmod 777 /mnt/data/data")],
        by_hand=[on(3, "chmod 700 /mnt/data/data")],
    ),
)
HANGS = (
    Event("all web frozen", [on(12, "signal STOP web")], undo=[on(12, "signal CONT web")], asks_all=True),
    Event("database frozen", [on(3, "kill -STOP $(pid db)")], undo=[on(3, "signal CONT db")]),
    Event("nginx frozen", [on(1, "signal STOP nginx")], undo=[on(1, "signal CONT nginx")]),
    Event("worker frozen", [on(2, "signal STOP worker")], undo=[on(2, "signal CONT worker")]),
    Event(
        "database out of connections",
        [sql("alter role shop connection limit 1")],
        by_hand=[sql("alter role shop connection limit -1")],
    ),
    Event(
        "pg_hba.conf admits only localhost",
        [on(3, "echo host all all 127.0.0.1/32 trust > /mnt/data/data/pg_hba.conf"), RELOAD_DATABASE],
        by_hand=[on(3, "echo host all all all trust > /mnt/data/data/pg_hba.conf"), RELOAD_DATABASE],
    ),
)
DISKS = (
    Event("database's disk full", [on(3, "fill /mnt/data")], by_hand=[on(3, "rm /mnt/data/filler")]),
    Event(
        "Docker's disk full", [on(2, "fill /var/lib/docker")], by_hand=[on(2, "rm /var/lib/docker/filler")]
    ),
    Event(
        "receipts' disk out of inodes",
        [on(2, "mkdir /mnt/receipts/many; cd /mnt/receipts/many; ! seq 5000 | xargs touch")],
        by_hand=[on(2, "rm -r /mnt/receipts/many")],
    ),
    Event(
        "receipts' disk read-only",
        [on(2, "mount -o remount,ro /mnt/device")],
        undo=[on(2, "mount -o remount,rw /mnt/device")],
    ),
    Event(
        "database starts without its disk",
        [while_stopped(3, "db", "umount /mnt/data")],
        by_hand=[on(3, "mount --bind /mnt/device /mnt/data")],
        undo=[restart(3, "db")],
    ),
    Event(
        "second PostgreSQL on the same data",
        [on(3, "docker run -d --name second -u nobody -v /mnt/data:/tmp stock:1 database")],
        undo=[on(3, "docker rm -f second"), restart(3, "db")],
        endangers_data=True,
    ),
)
APPLICATION = (
    Event(
        "worker deadlocked", [order("deadlock")], listed=True, by_hand=[DELETE_ORDERS, restart(2, "worker")]
    ),
    Event(
        "column renamed under the running code",
        [sql("alter table orders rename item to article")],
        listed=True,
        by_hand=[sql("alter table orders rename article to item")],
    ),
    Event(
        "table locked by a forgotten transaction",
        [on(3, f'{PSQL_IN_BACKGROUND} "lock orders; select pg_sleep(900)"')],
        by_hand=[sql("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'")],
    ),
    Event(
        "pages wait for an outside service",
        [in_web(12, "touch /tmp/stalled")],
        by_hand=[in_web(12, "rm /tmp/stalled")],
        asks_all=True,
    ),
    Event(
        "pages break off after a 200", [in_web(12, "touch /tmp/torn")], by_hand=[in_web(12, "rm /tmp/torn")]
    ),
    Event(
        "one web of two left in maintenance",
        [in_web(2, "touch /tmp/maintenance")],
        by_hand=[in_web(2, "rm /tmp/maintenance")],
    ),
    Event(
        "database turned read-only",
        [sql("alter role shop set default_transaction_read_only = on")],
        listed=True,
        by_hand=[sql("alter role shop reset default_transaction_read_only")],
    ),
)
PROXY = (
    Event(
        "nginx reloaded with a wrong name",
        [edit_nginx("web:8000", "wbe:8000"), RELOAD_NGINX],
        by_hand=[edit_nginx("wbe:8000", "web:8000"), RELOAD_NGINX],
    ),
    Event("maintenance page left on", [configure_nginx("return 503;")], by_hand=[RESET_NGINX]),
    Event("rule against bots hangs up on everybody", [configure_nginx("return 444;")], by_hand=[RESET_NGINX]),
    Event(
        "TLS port without ssl",
        [edit_nginx("443 ssl;", "443;"), RELOAD_NGINX],
        by_hand=[edit_nginx("443;", "443 ssl;"), RELOAD_NGINX],
    ),
    Event(
        "redirect to HTTPS loops",
        [configure_nginx("return 301 https://$host:8443$request_uri;")],
        listed=True,
        by_hand=[RESET_NGINX],
    ),
    Event(
        "nginx's welcome page in place of the shop",
        [configure_nginx("return 200 'Welcome to nginx!';")],
        listed=True,
        by_hand=[RESET_NGINX],
    ),
    Event(
        "list of allowed addresses admits nobody",
        [configure_nginx("allow 192.0.2.1; deny all;")],
        listed=True,
        by_hand=[RESET_NGINX],
    ),
    Event(
        "certificate expired",
        [edit_nginx("valid.pem", "expired.pem"), RELOAD_NGINX],
        listed=True,
        by_hand=[edit_nginx("expired.pem", "valid.pem"), RELOAD_NGINX],
    ),
    Event(
        "certificate of another site",
        [edit_nginx("valid.pem", "other.pem"), RELOAD_NGINX],
        listed=True,
        by_hand=[edit_nginx("other.pem", "valid.pem"), RELOAD_NGINX],
    ),
)
HANDWORK = (
    Event(
        "style sheet unreadable after a copy as root",
        [on(1, "chmod 600 public/style.css")],
        listed=True,
        by_hand=[on(1, "chmod 644 public/style.css")],
    ),
    Event(
        "all web connected again without their name",
        [on(12, "for verb in disconnect connect; do docker network $verb shop_default $(of web); done")],
        undo=[enter("up --force-recreate web")],
    ),
    Event(
        "nginx recreated by hand on another port",
        [on(1, "sed -i s/8080:80/8081:80/ compose.yaml"), recreate(1, "nginx")],
        by_hand=[on(1, "sed -i s/8081:80/8080:80/ compose.yaml")],
        undo=[enter("up")],
    ),
    Event(
        "firewall rule shuts visitors out",
        [on(1, f"iptables -I {SHUT_OUT}")],
        listed=True,
        by_hand=[on(1, f"iptables -D {SHUT_OUT}")],
    ),
    Event(
        "hardening turns forwarding off",
        # A routed network's agent would turn it on at once.
        [on(1, "systemctl stop overweave-routed || true; sysctl net.ipv4.ip_forward=0")],
    ),
    Event(
        "docker-proxy killed",
        [on(1, "kill $(ss -Hltnp 'sport = :8080' | grep -oP 'pid=\\K[0-9]+')")],
        undo=[restart(1, "nginx")],
    ),
)
HARMFUL = (*STOPS, *CRASHES, *HANGS, *APPLICATION, *PROXY, *HANDWORK, *DISKS)
"""The disks come last, as two servers on one folder may damage the database."""

HARMLESS = (
    Event("worker crashes once", [on(2, "kill -KILL $(pid worker)")]),
    Event("worker restarted by hand four times", [restart(2, "worker")] * 4),
    Event("nginx and gunicorn reloaded", [RELOAD_NGINX, on(12, "kill -HUP $(pid web)")]),
    Event(
        "one web of two frozen",
        [on(2, f"signal STOP web; {AWAIT_SICK_WEB}")],
        undo=[on(2, "signal CONT web")],
        warning="placement.unhealthy",
        asks_all=True,
    ),
    Event(
        "database's disk at 92 %",
        [on(3, "fill /mnt/data 48")],
        by_hand=[on(3, "rm /mnt/data/filler")],
        warning="resources.disk",
    ),
    Event(
        "backup with --volumes-from",
        [on(3, "docker run -d --name backup --volumes-from $(of db) stock:1 sh -c 'tar c /tmp | sleep 600'")],
        undo=[on(3, "docker rm -f backup")],
    ),
    Event(
        "shell left open by compose run",
        [on(3, "docker compose run -d --no-deps --name shell db sleep 600")],
        undo=[on(3, "docker rm -f shell")],
    ),
    Event("one-off command fails three times", [on(2, "! docker compose run -T --no-deps worker false")] * 3),
    Event(
        "somebody else's container crashes in a loop",
        [on(1, "docker run -d --name other --restart always --network none stock:1 false")],
        undo=[on(1, "docker rm -f other")],
    ),
    Event(
        "old receipts and finished jobs cleaned up",
        [on(2, "rm /mnt/receipts/*"), on(12, "docker container prune -f")],
    ),
    Event("database restarted", [enter("restart db")], interrupts=True),
    Event("worker's host cut off for 35 s", [cut_off_worker], interrupts=True),
    Event(
        "login before the whole site",
        [configure_nginx("auth_basic shop; auth_basic_user_file /public/users;")],
        undo=[RESET_NGINX],
    ),
    Event(
        "redirect to the site's name and HTTPS",
        [configure_nginx("if ($scheme = http) { return 308 https://shop.test:8443$request_uri; }")],
        undo=[RESET_NGINX],
    ),
    Event(
        "release lacks its template",
        release={"WEB": "incomplete"},
        is_undone=True,
        interrupts=True,
        undo=BACK_TO_FIRST_WEB,
    ),
    Event("release starts slowly", release={"WEB": "slow"}, undo=BACK_TO_FIRST_WEB),
    Event("front page takes two seconds", [in_web(12, "touch /tmp/busy")], undo=[in_web(12, "rm /tmp/busy")]),
    Event("front page grows to 20 MB", [in_web(12, "touch /tmp/large")], undo=[in_web(12, "rm /tmp/large")]),
    Event("one request fails", [in_web(1, "touch /tmp/hiccup")], undo=[in_web(1, "rm -f /tmp/hiccup")]),
    Event(
        "unknown user agents are refused",
        [configure_nginx("if ($http_user_agent !~ curl) { return 403; }")],
        undo=[RESET_NGINX],
    ),
    Event(
        "nginx hangs up on calls without the site's name",
        [configure_nginx("if ($host != shop.test) { return 444; }")],
        listed=True,
        undo=[RESET_NGINX],
    ),
    Event(
        "certificate has five days left",
        [edit_nginx("valid.pem", "ending.pem"), RELOAD_NGINX],
        listed=True,
        undo=[edit_nginx("ending.pem", "valid.pem"), RELOAD_NGINX],
    ),
)
