# docker compose up --build
services:
  sekali:
    build: .
    restart: unless-stopped
    # Longer than server.drain.
    stop_grace_period: 30s
    ports:
      - "8686:8686"
    # The name under which the container reaches an application or a database on this machine.
    extra_hosts: ["host.docker.internal:host-gateway"]
    # Secrets, as NAME=value.
    env_file:
      - path: .env
        required: false
    volumes:
      - ./sekali.toml:/data/sekali.toml:ro
      - data:/data
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  data:
