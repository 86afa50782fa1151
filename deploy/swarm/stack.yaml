# A secure cluster on Docker Swarm: one broker on each node that has the label cairn=true. See docs/operate/deployment.md.
#
# CAIRN_IMAGE      the image, in a registry that the nodes can reach
# CAIRN_QUORUM     the voters, such as 1@node-1,2@node-2,3@node-3; a broker's id is the number that ends its node's host name
# CAIRN_SECRETS    the absolute path of the folder broker-1 from `cairn security init --shared`, whose certificate names every node
# CAIRN_SECRETS_VERSION    raise it when those files change, because Swarm secrets are immutable
version: "3.8"

services:
  broker:
    image: ${CAIRN_IMAGE:?set it to the image in your registry}
    hostname: "{{.Node.Hostname}}"
    environment:
      CAIRN_BROKER_ID: hostname
      CAIRN_QUORUM: ${CAIRN_QUORUM:?set it to the voters}
      CAIRN_LISTEN_INTERNAL: ":9096"
      CAIRN_ADVERTISE_KAFKA: "{{.Node.Hostname}}"
      CAIRN_ADVERTISE_GRPC: "{{.Node.Hostname}}"
      CAIRN_ADVERTISE_INTERNAL: "{{.Node.Hostname}}"
      CAIRN_SECURITY_DIR: /run/secrets
      CAIRN_LOG_FORMAT: json
    # An overlay network resolves only healthy tasks, and brokers must reach each other to become healthy.
    networks: [host]
    volumes:
      - data:/var/lib/cairn
    secrets:
      - {source: server-pem, target: server.pem, uid: "65532", mode: 0400}
      - {source: server-key, target: server.key, uid: "65532", mode: 0400}
      - {source: internal-pem, target: internal.pem, uid: "65532", mode: 0400}
      - {source: internal-key, target: internal.key, uid: "65532", mode: 0400}
      - {source: internal-ca-pem, target: internal-ca.pem, uid: "65532", mode: 0400}
      - {source: client-ca-pem, target: client-ca.pem, uid: "65532", mode: 0400}
      - {source: bootstrap-json, target: bootstrap.json, uid: "65532", mode: 0400}
    read_only: true
    cap_drop: [ALL]
    stop_grace_period: 1m
    deploy:
      # A global task never moves, so each broker stays with its volume.
      mode: global
      placement:
        constraints:
          - node.labels.cairn == true
          - node.platform.os == linux
      # Swarm waits for the image's health check, which passes once the broker is in sync, before it stops the next broker.
      update_config: &one-at-a-time
        parallelism: 1
        order: stop-first
        delay: 10s
        monitor: 30s
        failure_action: pause
      rollback_config: *one-at-a-time
      restart_policy:
        condition: any
        delay: 5s

networks:
  host:
    external: true

volumes:
  data:

secrets:
  server-pem:
    name: cairn-server-pem-${CAIRN_SECRETS_VERSION:-1}
    file: ${CAIRN_SECRETS:?set it to a folder from cairn security init}/server.pem
  server-key:
    name: cairn-server-key-${CAIRN_SECRETS_VERSION:-1}
    file: ${CAIRN_SECRETS}/server.key
  internal-pem:
    name: cairn-internal-pem-${CAIRN_SECRETS_VERSION:-1}
    file: ${CAIRN_SECRETS}/internal.pem
  internal-key:
    name: cairn-internal-key-${CAIRN_SECRETS_VERSION:-1}
    file: ${CAIRN_SECRETS}/internal.key
  internal-ca-pem:
    name: cairn-internal-ca-pem-${CAIRN_SECRETS_VERSION:-1}
    file: ${CAIRN_SECRETS}/internal-ca.pem
  client-ca-pem:
    name: cairn-client-ca-pem-${CAIRN_SECRETS_VERSION:-1}
    file: ${CAIRN_SECRETS}/client-ca.pem
  bootstrap-json:
    name: cairn-bootstrap-json-${CAIRN_SECRETS_VERSION:-1}
    file: ${CAIRN_SECRETS}/bootstrap.json
