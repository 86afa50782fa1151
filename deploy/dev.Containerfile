# The development image: the production image in development mode, with a shell and the launchers that Testcontainers' Kafka
# modules call. `deploy/build-image --dev` builds both. See docs/start/local-and-ci.md.
ARG BASE

FROM debian:bookworm AS files
RUN apt-get update && apt-get install --yes --no-install-recommends busybox-static
COPY deploy/ /deploy/
RUN /deploy/stage-dev-image /image

FROM $BASE

LABEL org.opencontainers.image.licenses="Apache-2.0 AND GPL-2.0-only"
COPY --from=files /image/ /

ENV PATH=/usr/local/bin:/usr/bin:/bin \
    CAIRN_DEV=true
WORKDIR /tmp
# Kafka's images let group 0 write to their data directories, so a volume that Kafka has used can hold Cairn's data too.
USER 65532:0

# Compose and the Node.js module wait for this check. With a start period, Docker would first run it after 5 s.
HEALTHCHECK --interval=1s --timeout=10s --start-period=1ms --retries=120 CMD ["cairn-broker", "--health-check"]
ENTRYPOINT ["/usr/local/bin/entrypoint"]
