# Three nodes on one machine, for development: docker compose --file tools/package/compose.yaml up --detach --wait
#
# They have no secret, so their ports are published on loopback only.
name: ringdove

x-node: &node
  build:
    context: ../..
    dockerfile: tools/package/Containerfile
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    # Succeeds once this node has joined the cluster, also while other nodes are down.
    test: [CMD, ringdove, ring]
    interval: 5s
    timeout: 10s
    start_period: 5m

x-environment: &environment
  RINGDOVE_LISTEN: 0.0.0.0:7400
  RINGDOVE_SEEDS: ann:7400,bob:7400,cyd:7400
  # The root file system is read-only.
  RINGDOVE_PAGES: /dev/shm

services:
  ann:
    <<: *node
    environment:
      <<: *environment
      RINGDOVE_NAME: ann
      RINGDOVE_ADVERTISE: ann:7400
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["ann:/data"]
  bob:
    <<: *node
    environment:
      <<: *environment
      RINGDOVE_NAME: bob
      RINGDOVE_ADVERTISE: bob:7400
    ports: ["127.0.0.1:7401:7400"]
    volumes: ["bob:/data"]
  cyd:
    <<: *node
    environment:
      <<: *environment
      RINGDOVE_NAME: cyd
      RINGDOVE_ADVERTISE: cyd:7400
    ports: ["127.0.0.1:7402:7400"]
    volumes: ["cyd:/data"]

volumes:
  ann:
  bob:
  cyd:
