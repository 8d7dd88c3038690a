# A client that keeps asking a database through pgbouncer, and logs each answer.
x-service: &service {image: "stock:1", restart: always, user: nobody}
services:
  db:
    <<: *service
    command: database
    stop_signal: INT
    volumes: ["data:/tmp"]
    healthcheck: {test: psql -h 127.0.0.1 -U postgres -l, interval: 2s, retries: 60}
  pgbouncer:
    <<: *service
    command: pgbouncer /pgbouncer.ini
    volumes: ["./pgbouncer.ini:/pgbouncer.ini:ro"]
    depends_on: {db: {condition: service_healthy}}
  client:
    <<: *service
    command: sh -c 'while sleep 0.2; do timeout 5 psql -h pgbouncer -p 6432 -U postgres -Atc "select 1" 2> /dev/null; done'
    stop_signal: KILL
    depends_on: [pgbouncer]
volumes: {data: }
