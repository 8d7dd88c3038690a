# A visitor's order goes through nginx and gunicorn into PostgreSQL, and the worker writes its receipt.
# As in most projects, only some services have a health check.
x-service: &service {image: "stock:1", restart: unless-stopped, stop_grace_period: 3s}
x-environment: &environment
  PGHOST: db
  PGUSER: shop
  PGDATABASE: postgres
  PGPASSWORD: ${PASSWORD}
  PGCONNECT_TIMEOUT: 3
services:
  nginx:
    <<: *service
    command: [nginx, -c, /conf/nginx.conf, -g, daemon off;]
    ports: ["8080:80", "8443:443"]
    volumes: ["./nginx.conf:/conf/nginx.conf:ro", "./tls:/tls:ro", "./public:/public:ro"]
  web:
    <<: *service
    command: gunicorn --bind :8000 --threads 8 web:application
    environment: {<<: *environment, VERSION: "${WEB}"}
    volumes: ["./web.py:/web.py:ro"]
    healthcheck: {test: "wget -qO- 127.0.0.1:8000/health", interval: 3s, timeout: 3s, retries: 2, start_period: 20s}
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker:
    <<: *service
    command: python3 -u /worker.py
    environment: {<<: *environment, VERSION: "${WORKER}"}
    # On a machine with cgroups v1, these lab hosts have no memory controller for mem_limit.
    ulimits: {data: 150000000}
    volumes: ["./worker.py:/worker.py:ro", "${RECEIPTS:-receipts}:/receipts"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: stock:1
    command: psql -h db -U postgres -f /schema.sql
    environment: {VERSION: "${WEB}"}
    volumes: ["./schema.sql:/schema.sql:ro"]
    depends_on: {db: {condition: service_healthy}}
  db:
    <<: *service
    command: database
    user: nobody
    stop_signal: INT
    volumes: ["${DATA:-data}:/tmp"]
    healthcheck:
      test: psql "host=127.0.0.1 user=postgres connect_timeout=3" -c "select 1"
      interval: 3s
      retries: 2
      start_period: 60s
volumes: {data: , receipts: }
