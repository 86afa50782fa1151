# Three brokers with a function worker, a canary, Prometheus and Grafana, for development, without authentication. All ports
# are published on the host's loopback address only.
#
#     docker compose -f deploy/compose/cluster.yaml up --wait
#
# broker N              Kafka              gRPC               HTTP
# from the host         localhost:N9092    localhost:N9095    localhost:N9644
# from a container      broker-N:9092      broker-N:9095      broker-N:9644
#
# The console is at localhost:19644, Prometheus at localhost:9090, and Grafana at localhost:3000.
name: cairn-cluster

x-broker: &broker
  image: ${CAIRN_IMAGE:-localhost/cairn:0.4.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 1m
  # Docker before 25 rejects `start_interval`, and first checks after `interval`. Current versions first check after 5 s.
  healthcheck:
    test: [CMD, cairn-broker, --health-check]
    interval: 2s
    timeout: 10s
    retries: 15
    start_period: 1h

x-environment: &environment
  CAIRN_BROKER_ID: hostname
  CAIRN_QUORUM: 1@broker-1,2@broker-2,3@broker-3
  CAIRN_LISTEN_INTERNAL: ":9096"
  CAIRN_INSECURE: "true"
  CAIRN_API: "on" # Set it to auto before you publish the HTTP ports beyond loopback.
  # A recreated container may have a new address. Clients get this long to find it before its leaderships return.
  CAIRN_PREFERRED_LEADER_DELAY_MS: 65s
  # Tiered storage is off unless the shell sets a URL, such as file:///var/lib/cairn-store. Only then are its keys passed on.
  CAIRN_REMOTE_STORE: ${CAIRN_REMOTE_STORE:-}
  CAIRN_REMOTE_UPLOAD_INTERVAL_MS: ${CAIRN_REMOTE_UPLOAD_INTERVAL_MS:-1h}
  # With a lost cluster's id, empty volumes are restored from the store before the other services start.
  CAIRN_RESTORE_FROM: ${CAIRN_RESTORE_FROM:-}
  CAIRN_RESTORE_KEEP_EXPIRED: ${CAIRN_RESTORE_KEEP_EXPIRED:-false}
  CAIRN_RESTORE_ACCEPT_DATA_LOSS: ${CAIRN_RESTORE_ACCEPT_DATA_LOSS:-false}
  CAIRN_RESTORE_IGNORE_CLUSTERS: ${CAIRN_RESTORE_IGNORE_CLUSTERS:-}
  AWS_ACCESS_KEY_ID: ${CAIRN_REMOTE_STORE:+${AWS_ACCESS_KEY_ID:-}}
  AWS_SECRET_ACCESS_KEY: ${CAIRN_REMOTE_STORE:+${AWS_SECRET_ACCESS_KEY:-}}
  AWS_SESSION_TOKEN: ${CAIRN_REMOTE_STORE:+${AWS_SESSION_TOKEN:-}}
  AZURE_STORAGE_CONNECTION_STRING: ${CAIRN_REMOTE_STORE:+${AZURE_STORAGE_CONNECTION_STRING:-}}
  GOOGLE_SERVICE_ACCOUNT_KEY: ${CAIRN_REMOTE_STORE:+${GOOGLE_SERVICE_ACCOUNT_KEY:-}}

services:
  broker-1:
    <<: *broker
    hostname: broker-1
    environment:
      <<: *environment
      CAIRN_ADVERTISE_KAFKA: broker-1
      CAIRN_ADVERTISE_GRPC: broker-1
      CAIRN_ADVERTISE_INTERNAL: broker-1
      CAIRN_LISTENERS: >-
        kafka://:19092?name=outside&advertise=localhost
        grpc://:19095?name=outside&advertise=localhost
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:19095:19095", "127.0.0.1:19644:9644"]
    volumes: ["data-1:/var/lib/cairn", "store:/var/lib/cairn-store"]

  broker-2:
    <<: *broker
    hostname: broker-2
    environment:
      <<: *environment
      CAIRN_ADVERTISE_KAFKA: broker-2
      CAIRN_ADVERTISE_GRPC: broker-2
      CAIRN_ADVERTISE_INTERNAL: broker-2
      CAIRN_LISTENERS: >-
        kafka://:29092?name=outside&advertise=localhost
        grpc://:29095?name=outside&advertise=localhost
    ports: ["127.0.0.1:29092:29092", "127.0.0.1:29095:29095", "127.0.0.1:29644:9644"]
    volumes: ["data-2:/var/lib/cairn", "store:/var/lib/cairn-store"]

  broker-3:
    <<: *broker
    hostname: broker-3
    environment:
      <<: *environment
      CAIRN_ADVERTISE_KAFKA: broker-3
      CAIRN_ADVERTISE_GRPC: broker-3
      CAIRN_ADVERTISE_INTERNAL: broker-3
      CAIRN_LISTENERS: >-
        kafka://:39092?name=outside&advertise=localhost
        grpc://:39095?name=outside&advertise=localhost
    ports: ["127.0.0.1:39092:39092", "127.0.0.1:39095:39095", "127.0.0.1:39644:9644"]
    volumes: ["data-3:/var/lib/cairn", "store:/var/lib/cairn-store"]

  worker:
    <<: *broker
    entrypoint: [cairn, function, worker]
    environment:
      CAIRN_BROKER: broker-1,broker-2,broker-3
    # It replaces the brokers' check.
    healthcheck:
      test: [CMD, cairn, function, list]
      interval: 1s
      retries: 60
      start_period: 1ms # A longer one would delay the first check, and 0 would select the image's.
    depends_on:
      broker-1: {condition: service_healthy}
      broker-2: {condition: service_healthy}
      broker-3: {condition: service_healthy}

  canary:
    <<: *broker
    entrypoint: [cairn, canary, --listen, "0.0.0.0:9645"]
    environment:
      CAIRN_BROKER: broker-1,broker-2,broker-3
    healthcheck:
      test: [CMD, cairn, canary, --health-check]
      interval: 1s
      retries: 120
      start_period: 1ms
    depends_on:
      broker-1: {condition: service_healthy}
      broker-2: {condition: service_healthy}
      broker-3: {condition: service_healthy}

  # `--profile link` starts it. CAIRN_SOURCE_KAFKA names the source's client properties, which the user 65532 must be able to read.
  link:
    <<: *broker
    profiles: [link]
    entrypoint: [cairn, link, run, "${CAIRN_LINK_NAME:-old}"]
    command: ${CAIRN_LINK_OPTIONS:---regex=.* --groups=.*}
    environment:
      CAIRN_BROKER: broker-1,broker-2,broker-3
      CAIRN_SOURCE_KAFKA: /run/secrets/source-kafka
    secrets: [source-kafka]
    # It passes once the link has reached both clusters.
    healthcheck:
      test: [CMD, cairn, link, status, "${CAIRN_LINK_NAME:-old}"]
      interval: 2s
      retries: 30
      start_period: 1ms
    depends_on:
      broker-1: {condition: service_healthy}
      broker-2: {condition: service_healthy}
      broker-3: {condition: service_healthy}

  prometheus:
    image: prom/prometheus:v2.42.0
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
    restart: unless-stopped

  grafana:
    image: grafana/grafana:11.6.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/cluster.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/datasources.yaml:/etc/grafana/provisioning/datasources/cairn.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/cairn.yaml:ro
      - ../grafana:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    restart: unless-stopped

secrets:
  source-kafka:
    file: ${CAIRN_SOURCE_KAFKA:-/dev/null}

volumes:
  data-1:
  data-2:
  data-3:
  store:
  prometheus:
  grafana:
