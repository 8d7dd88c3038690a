# `web` publishes a port on two hosts. In front of it are keepalived on those, and balancers on a third.
x-front: &front {image: "stock:1", restart: always, network_mode: host, depends_on: [web]}
services:
  web:
    image: "stock:1"
    restart: always
    command: sh -ec 'sleep $$START_SECONDS; sed s/VERSION/$$VERSION/ /web.conf > /tmp/conf; exec nginx -c /tmp/conf'
    stop_signal: QUIT
    environment: [VERSION, START_SECONDS]
    ports: ["80:80"]
    # So that the second host waits for the first, also without holds.
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, retries: 30}
    volumes: ["./web.conf:/web.conf:ro"]
  keepalived:
    <<: *front
    image: "debian-edge:1"
    command: keepalived --dont-fork --log-console --vrrp
    cap_add: [NET_ADMIN]
    tmpfs: [/run]
    volumes: ["./keepalived.conf:/etc/keepalived/keepalived.conf:ro"]
  nginx:
    <<: *front
    command: [nginx, -g, daemon off;]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro"]
  haproxy:
    <<: *front
    command: haproxy -W -f /haproxy.cfg
    volumes: ["./haproxy.cfg:/haproxy.cfg:ro"]
  caddy:
    <<: *front
    image: "debian-edge:1"
    command: caddy run --config /etc/caddy/Caddyfile --adapter caddyfile
    volumes: ["./Caddyfile:/etc/caddy/Caddyfile:ro"]
