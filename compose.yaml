# A cluster of three machines, each with a datanode:
#   docker compose up --build --wait
#   docker compose exec node3 ozone sh volume create vol
# node3 also serves S3 on port 9878 of this host. `docker compose --profile mount up` adds a container with the
# namespace mounted at /mnt/ozone.
name: ozone

x-machine: &machine
  image: ozone
  # node1 builds the image for all services.
  pull_policy: never
  entrypoint: [run-machine]
  init: true
  restart: on-failure
  # Long enough for a mount to commit its data and for databases to close.
  stop_grace_period: 1m

x-hosts: &hosts
  OZONE_SCM_HOST: node1
  OZONE_OM_HOST: node3

services:
  node1:
    <<: *machine
    build:
      context: .
      args:
        # "prebuilt" uses the package from `make dist`.
        PACKAGE: ${PACKAGE:-compiled}
    hostname: node1
    environment:
      <<: *hosts
      OZONE_ROLES: scm datanode
    volumes: [node1:/var/lib/ozone, shared:/var/lib/ozone-shared]

  node2:
    <<: *machine
    hostname: node2
    environment:
      <<: *hosts
      OZONE_ROLES: datanode
    volumes: [node2:/var/lib/ozone, shared:/var/lib/ozone-shared]
    depends_on: [node1]

  # This node starts last and stops first, so the OM shuts down while all datanodes are still up.
  node3:
    <<: *machine
    hostname: node3
    environment:
      <<: *hosts
      OZONE_ROLES: datanode om s3g
    volumes: [node3:/var/lib/ozone, shared:/var/lib/ozone-shared]
    depends_on: [node2]
    # The S3 gateway speaks plain HTTP.
    ports: ["127.0.0.1:9878:9878"]
    healthcheck:
      test: [CMD, ozone, sh, volume, list]
      interval: 5s
      timeout: 30s
      start_period: 1m

  mount:
    <<: *machine
    profiles: [mount]
    hostname: mount
    environment:
      <<: *hosts
      OZONE_ROLES: mount
    volumes: [shared:/var/lib/ozone-shared]
    depends_on: [node3]
    devices: [/dev/fuse]
    cap_add: [SYS_ADMIN]
    security_opt: ["apparmor:unconfined"]

volumes:
  node1:
  node2:
  node3:
  shared:
