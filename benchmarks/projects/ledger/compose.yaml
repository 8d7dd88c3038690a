# A database, and a client that keeps writing and logs each acknowledged row.
x-service: &service {image: "stock:1", restart: always, user: nobody}
services:
  db:
    <<: *service
    command: sh -e /database.sh
    stop_signal: INT
    stop_grace_period: 2m
    volumes: ["data:/tmp", "./database.sh:/database.sh:ro"]
    healthcheck: {test: psql -h 127.0.0.1 -U postgres -l, interval: 2s, retries: 60}
  writer:
    <<: *service
    command: python3 -u /writer.py
    stop_signal: KILL
    volumes: ["./writer.py:/writer.py:ro"]
    depends_on: {db: {condition: service_healthy}}
volumes: {data: }
