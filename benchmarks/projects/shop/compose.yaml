# A shop behind proxies that look their servers up once. Each request asks the database.
x-service: &service {image: "stock:1", restart: always}
x-app: &app
  <<: *service
  environment: [VERSION]
  depends_on: {db: {condition: service_healthy}}
services:
  nginx:
    <<: *service
    command: [nginx, -c, /nginx.conf, -g, daemon off;]
    ports: ["8001-8004:8001-8004"]
    volumes: ["./nginx.conf:/nginx.conf:ro"]
    depends_on: {web: {condition: service_healthy}, php: {condition: service_healthy}}
  haproxy:
    <<: *service
    command: haproxy -W -f /haproxy.cfg
    ports: ["8005:80"]
    volumes: ["./haproxy.cfg:/haproxy.cfg:ro"]
    depends_on: {web: {condition: service_healthy}}
  web:
    <<: *app
    command: gunicorn --bind :8000 --threads 16 app:application
    volumes: ["./app.wsgi:/app.py:ro"]
    healthcheck: {test: '[ $$VERSION != sick ] && nc 127.0.0.1 8000 -e true', interval: 2s, retries: 30}
  php:
    <<: *app
    command: php-fpm8.2 -F -y /php-fpm.conf -d extension=pgsql
    stop_signal: QUIT
    volumes: ["./php-fpm.conf:/php-fpm.conf:ro", "./index.php:/index.php:ro"]
    healthcheck: {test: '[ $$VERSION != sick ] && nc 127.0.0.1 9000 -e true', interval: 2s, retries: 30}
  db:
    <<: *service
    command: database
    user: nobody
    stop_signal: INT
    volumes: ["data:/tmp"]
    healthcheck: {test: psql -h 127.0.0.1 -U postgres -l, interval: 2s, retries: 60}
volumes: {data: }
