# Three nodes on one machine, for development: docker compose --file tools/package/compose.yaml up --detach --wait
#
# The first start makes their secret, in the volume `secret`.
name: ringdove

x-node: &node
  build: &build
    context: ../..
    dockerfile: tools/package/Containerfile
  depends_on:
    secret:
      condition: service_completed_successfully
  restart: unless-stopped
  read_only: true
  # For the temporary files of commands such as `verify`, `restore` and `import`.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks:
    default:
      # All services share this alias, so it resolves to every running node.
      aliases: [ringdove-peers]
  healthcheck:
    # The readiness probe. It needs no token, and asks its own container, so it has no certificate to check.
    test: [CMD, curl, --fail, --silent, --insecure, "https://127.0.0.1:7400/health/ready"]
    interval: 5s
    timeout: 10s
    start_period: 5m

x-environment: &environment
  # IPv4 and IPv6, whichever the network has.
  RINGDOVE_LISTEN: "[::]:7400"
  RINGDOVE_SEEDS: ringdove-peers:7400
  # This many nodes found the cluster. It stays as it is when you add services: further nodes join.
  # At the first start, run fewer than twice this many nodes, or they could found two clusters.
  RINGDOVE_EXPECT: "3"
  # Nodes found and join a cluster only with nodes that have the same cluster name.
  RINGDOVE_CLUSTER: development
  # A container that has lost its volume may come back at another address, and takes the place of the member of its name.
  RINGDOVE_REPLACE_BY_NAME: "true"
  RINGDOVE_SECRET_FILE: /secret/cluster.secret
  # The root file system is read-only.
  RINGDOVE_PAGES: /dev/shm

services:
  secret:
    build: *build
    network_mode: none
    entrypoint: [sh, -c, "test -s /secret/cluster.secret || ringdove secret new > /secret/cluster.secret"]
    volumes: ["secret:/secret"]
  ann:
    <<: *node
    environment:
      <<: *environment
      RINGDOVE_NAME: ann
      RINGDOVE_ADVERTISE: ann:7400
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["ann:/data", "secret:/secret:ro"]
  bob:
    <<: *node
    environment:
      <<: *environment
      RINGDOVE_NAME: bob
      RINGDOVE_ADVERTISE: bob:7400
    ports: ["127.0.0.1:7401:7400"]
    volumes: ["bob:/data", "secret:/secret:ro"]
  cyd:
    <<: *node
    environment:
      <<: *environment
      RINGDOVE_NAME: cyd
      RINGDOVE_ADVERTISE: cyd:7400
    ports: ["127.0.0.1:7402:7400"]
    volumes: ["cyd:/data", "secret:/secret:ro"]

volumes:
  secret:
  ann:
  bob:
  cyd:
