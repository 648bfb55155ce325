# A shop: nginx passes an order to web, web queues it in Redis, and the worker fulfils it in PostgreSQL.
name: shop

x-healthcheck: &healthcheck
  interval: 5s
  timeout: 3s
  retries: 12

x-app: &app
  image: shop/app:${TAG:-latest}
  restart: unless-stopped
  environment: &app-environment
    DATABASE_HOST: db
    DATABASE_NAME: ${POSTGRES_DB:-shop}
    DATABASE_USER: ${POSTGRES_USER:-shop}
    DATABASE_PASSWORD_FILE: /run/secrets/db_password
    REDIS_HOST: redis
  secrets:
    - db_password
  depends_on:
    db:
      condition: service_healthy
    redis:
      condition: service_healthy

services:
  nginx:
    image: shop/nginx:${TAG:-latest}
    restart: unless-stopped
    environment:
      NGINX_WORKER_PROCESSES: 1
    ports:
      - "${HTTP_PORT:-80}:80"
    volumes:
      - ./config/nginx.conf:/etc/nginx/conf.d/default.conf:ro
    depends_on:
      web:
        condition: service_healthy
    healthcheck:
      <<: *healthcheck
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1/nginx-health"]

  web:
    <<: *app
    expose:
      - "8000"
    healthcheck:
      <<: *healthcheck
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8000/health"]

  worker:
    <<: *app
    command: ["python3", "-m", "worker"]
    environment:
      <<: *app-environment
      RELIABLE_QUEUE: ${RELIABLE_QUEUE:-0} # 1 fixes the bug.

  db:
    image: shop/postgres:${TAG:-latest}
    restart: unless-stopped
    command: >-
      postgres
      -c shared_buffers=2MB
      -c max_connections=30
      -c max_worker_processes=0
      -c max_logical_replication_workers=0
      -c tcp_keepalives_idle=10
      -c tcp_keepalives_interval=2
      -c tcp_keepalives_count=3
    environment:
      POSTGRES_DB: ${POSTGRES_DB:-shop}
      POSTGRES_USER: ${POSTGRES_USER:-shop}
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
      POSTGRES_INITDB_ARGS: --wal-segsize=1
    secrets:
      - db_password
    volumes:
      - db-data:/var/lib/postgresql/data
      - ./config/schema.sql:/docker-entrypoint-initdb.d/10-schema.sql:ro
    healthcheck:
      <<: *healthcheck
      # The temporary server of the first start listens only on its Unix socket.
      test: ["CMD-SHELL", "pg_isready -q -h 127.0.0.1 -U $$POSTGRES_USER -d $$POSTGRES_DB"]
      start_period: 30s

  redis:
    image: shop/redis:${TAG:-latest}
    restart: unless-stopped
    command: redis-server --appendonly yes --appendfsync always --save "" --protected-mode no
    volumes:
      - redis-data:/data
    healthcheck:
      <<: *healthcheck
      test: ["CMD", "redis-cli", "-e", "ping"]

volumes:
  db-data:
  redis-data:

secrets:
  db_password:
    file: ./secrets/db_password.txt
