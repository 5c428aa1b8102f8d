# PostgreSQL, Redis and three Sekali nodes: `docker compose up`.
#
# Put sekali.toml next to this file (`sekali init` writes one), with your sources and listen = "0.0.0.0:8686",
# internal_listen = "0.0.0.0:8687", store.url = "env:DATABASE_URL". Put POSTGRES_PASSWORD and your secrets in .env.

x-node: &node
  image: rust:1-bookworm
  working_dir: /sekali
  command: ["/sekali/target/release/sekali", "serve", "--config", "/etc/sekali/sekali.toml"]
  environment:
    DATABASE_URL: postgres://sekali:${POSTGRES_PASSWORD:?set it in .env}@postgres/sekali
    REDIS_URL: redis://redis
  env_file: .env
  volumes:
    - .:/sekali:ro
    - ./sekali.toml:/etc/sekali/sekali.toml:ro
  depends_on:
    build:
      condition: service_completed_successfully
    postgres:
      condition: service_healthy
  restart: unless-stopped
  # Longer than server.drain (20s), so that work in flight can finish.
  stop_grace_period: 30s

services:
  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: sekali
      POSTGRES_DB: sekali
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it in .env}
    volumes:
      - postgres:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD", "pg_isready", "-U", "sekali", "-h", "127.0.0.1"]
      interval: 2s
      retries: 30

  redis:
    image: redis:7
    command: ["redis-server", "--save", "", "--maxmemory", "64mb", "--maxmemory-policy", "noeviction"]

  # Builds the binary once into ./target, for the nodes.
  build:
    image: rust:1-bookworm
    working_dir: /sekali
    command: ["cargo", "build", "--release", "--locked", "--package", "sekali-server"]
    volumes:
      - .:/sekali

  node-1:
    <<: *node
    ports: ["8686:8686"]
  node-2:
    <<: *node
    ports: ["8696:8686"]
  node-3:
    <<: *node
    ports: ["8706:8686"]

volumes:
  postgres:
