# One S3 server; see docs/operating/server.md. Build the image with `./dev image`, and load it with `docker load`.
#   IKA_ROOT_USER=admin IKA_ROOT_PASSWORD=... docker compose -f deploy/compose.yaml up --detach
name: ika
services:
  ika:
    image: localhost/ika:0.1.7
    command: [server, /data]
    environment:
      # Without both variables, the first start generates keys and prints them: `docker compose logs`.
      IKA_ROOT_USER: ${IKA_ROOT_USER:-}
      IKA_ROOT_PASSWORD: ${IKA_ROOT_PASSWORD:-}
      # Buckets to create, separated by commas.
      IKA_BUCKETS: ${IKA_BUCKETS:-}
    ports:
      - "7480:7480" # S3
      - "8080:8080" # dashboard
    volumes:
      - data:/data
    # Docker takes this from the image too, but Podman does not.
    healthcheck:
      test: [CMD, ika, health, --probe]
      interval: 10s
      timeout: 20s
      start_period: 5m
    restart: unless-stopped
    stop_grace_period: 1m
volumes:
  data:
