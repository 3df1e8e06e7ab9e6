# Three managers on one machine. docs/operations/containers.md has the commands, and the variables for `.env`.
name: ozone

x-host: &host
  image: ${OZONE_IMAGE:-ozone}
  # node1 builds the image for all services.
  pull_policy: never
  restart: on-failure
  # A manager waits up to two minutes until the others can spare it, and a mount commits its data.
  stop_grace_period: 3m

x-manager: &manager
  <<: *host
  environment:
    OZONE_ACCESS_KEY: ${OZONE_ACCESS_KEY:?see docs/operations/containers.md}
    OZONE_SECRET_KEY: ${OZONE_SECRET_KEY:?see docs/operations/containers.md}
    OZONE_MANAGER_SECRET: ${OZONE_MANAGER_SECRET:?see docs/operations/containers.md}
    OZONE_CLIENT_SECRET: ${OZONE_CLIENT_SECRET:-}
  healthcheck:
    test: [CMD, ozone-ready]
    interval: 5s
    start_period: 2m

services:
  node1:
    <<: *manager
    build:
      context: .
      args:
        # "prebuilt" uses the package from `make dist`.
        PACKAGE: ${PACKAGE:-compiled}
    hostname: node1
    # On empty volumes, the managers wait for `docker compose exec node1 ozone host create`.
    command: host run --address=node1 --managers=node1,node2,node3 --dir=/var/lib/ozone/host --public-name=${OZONE_PUBLIC_NAME:-localhost}
    volumes: [node1:/var/lib/ozone]
    ports: ["127.0.0.1:9878:9878", "127.0.0.1:9888:9888"]

  node2:
    <<: *manager
    hostname: node2
    command: host run --address=node2 --managers=node1,node2,node3 --dir=/var/lib/ozone/host --public-name=${OZONE_PUBLIC_NAME:-localhost}
    volumes: [node2:/var/lib/ozone]

  node3:
    <<: *manager
    hostname: node3
    command: host run --address=node3 --managers=node1,node2,node3 --dir=/var/lib/ozone/host --public-name=${OZONE_PUBLIC_NAME:-localhost}
    volumes: [node3:/var/lib/ozone]

  mount:
    <<: *host
    profiles: [mount]
    hostname: mount
    environment:
      OZONE_CLIENT_SECRET: ${OZONE_CLIENT_SECRET:-}
      OZONE_MANAGER_PUBLIC_KEY: ${OZONE_MANAGER_PUBLIC_KEY:-}
    entrypoint: [tini, --, sh, -ec]
    command:
      - |
        ozone host run --kind=client --address=mount --managers=node1,node2,node3 --dir=/var/lib/ozone/host
        mkdir -p /mnt/ozone
        exec ozone mount oms /mnt/ozone
    volumes: [mount:/var/lib/ozone]
    # It stops first, while the managers still run.
    depends_on: [node1, node2, node3]
    user: "0:0"
    devices: [/dev/fuse]
    cap_add: [SYS_ADMIN]
    security_opt: ["apparmor:unconfined"]

volumes:
  node1:
  node2:
  node3:
  mount:
