# One broker and a function worker for development, without authentication. The ports are published on the host's loopback
# address only.
#
#     docker compose -f deploy/compose/single.yaml up --wait
#
#                       Kafka             gRPC              HTTP
# from the host         localhost:9092    localhost:9095    localhost:9644
# from a container      broker:29092      broker:29095      broker:9644
name: cairn

services:
  broker:
    image: ${CAIRN_IMAGE:-localhost/cairn:0.4.0}
    environment:
      CAIRN_INSECURE: "true"
      CAIRN_LISTENERS: >-
        kafka://:29092?name=inside&advertise=broker
        grpc://:29095?name=inside&advertise=broker
      CAIRN_API: "on" # Set it to auto before you publish port 9644 beyond loopback.
      CAIRN_HTTP_HOSTS: broker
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
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9095:9095
      - 127.0.0.1:9644:9644
    volumes:
      - data:/var/lib/cairn
      - store:/var/lib/cairn-store
    # Docker before 25 rejects `start_interval`, and first checks after `interval`. Current versions first check after 5 s.
    healthcheck:
      test: [CMD, cairn-broker, --health-check]
      interval: 2s
      timeout: 10s
      retries: 15
      start_period: 1h
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    stop_grace_period: 1m

  worker:
    image: ${CAIRN_IMAGE:-localhost/cairn:0.4.0}
    entrypoint: [cairn, function, worker]
    environment:
      CAIRN_BROKER: broker:29095
    # It replaces the image's check, which needs a broker.
    healthcheck:
      test: [CMD, cairn, function, list]
      interval: 1s
      retries: 60
      start_period: 1ms # A longer one would delay the first check, and 0 would select the image's.
    depends_on:
      broker: {condition: service_healthy}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped

  # `--profile link` starts it. CAIRN_SOURCE_KAFKA names the source's client properties, which the user 65532 must be able to read.
  link:
    image: ${CAIRN_IMAGE:-localhost/cairn:0.4.0}
    profiles: [link]
    entrypoint: [cairn, link, run, "${CAIRN_LINK_NAME:-old}"]
    command: ${CAIRN_LINK_OPTIONS:---regex=.* --groups=.*}
    environment:
      CAIRN_BROKER: broker:29095
      CAIRN_SOURCE_KAFKA: /run/secrets/source-kafka
    secrets: [source-kafka]
    # It passes once the link has reached both clusters.
    healthcheck:
      test: [CMD, cairn, link, status, "${CAIRN_LINK_NAME:-old}"]
      interval: 2s
      retries: 30
      start_period: 1ms
    depends_on:
      broker: {condition: service_healthy}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped

secrets:
  source-kafka:
    file: ${CAIRN_SOURCE_KAFKA:-/dev/null}

volumes:
  data:
  store:
