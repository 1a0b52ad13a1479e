# Three nodes on one Docker host. See docs/guides/docker.md.
#
#   docker compose -f node/deploy/compose.yaml up --build --wait
#
# Without --build, it uses the image `atelier` if there is one, such as that of `make images`.
name: atelier

x-node: &node
  image: atelier
  pull_policy: never
  command: [atelierd, start]
  init: true
  restart: unless-stopped
  # Shutdown takes a few seconds, plus up to shutdown.sockets_ms and shutdown.hold_ms.
  stop_grace_period: 450s

x-environment: &environment
  ATELIER_CLUSTER: studio
  ATELIER_PEERS: 1=http://peer-1:7861,2=http://peer-2:7861,3=http://peer-3:7861
  ATELIER_DATA: /var/lib/atelier
  ATELIER_LISTEN_HTTP: 0.0.0.0:7860
  ATELIER_LISTEN_GRPC: 0.0.0.0:7861
  # A path in the container, or a Hugging Face id. Each node loads its own copy into memory.
  ATELIER_ENGINE_MODEL: ${ATELIER_MODEL:-/usr/share/atelier/toy/model}

# This cluster is open, so HTTP is published on loopback only. For any other address, use the files
# of `atelier cluster init --secure`.
services:
  peer-1:
    <<: *node
    # For all three, because concurrent builds of one tag conflict.
    build:
      context: ../..
      dockerfile: node/deploy/Dockerfile
    environment:
      <<: *environment
      ATELIER_NODE: "1"
    ports: ["127.0.0.1:7860:7860"]
    volumes: ["data-1:/var/lib/atelier", "models:/var/cache/atelier"]
  peer-2:
    <<: *node
    environment:
      <<: *environment
      ATELIER_NODE: "2"
    ports: ["127.0.0.1:7870:7860"]
    volumes: ["data-2:/var/lib/atelier", "models:/var/cache/atelier"]
  peer-3:
    <<: *node
    environment:
      <<: *environment
      ATELIER_NODE: "3"
    ports: ["127.0.0.1:7880:7860"]
    volumes: ["data-3:/var/lib/atelier", "models:/var/cache/atelier"]

volumes:
  data-1:
  data-2:
  data-3:
  models:
