# An image with only the statically linked agent. Build it from the repository root:
#   docker build -f gossip-mio/ops/Dockerfile -t gossip .
# Run it with --stop-timeout 30. An image cannot set that, and a leave may take 20 s.

FROM rust:1.100-alpine AS build
RUN apk add --no-cache musl-dev
WORKDIR /source
COPY . .
RUN cargo build --profile dist --locked -p gossip-agent \
 && mkdir -p /root-of-image/run/gossip /root-of-image/var/lib/gossip \
 && cp target/dist/gossip /root-of-image/gossip

FROM scratch
# The agent must own /run/gossip for its control socket. A new named volume at /var/lib/gossip
# inherits the owner of that directory.
COPY --from=build --chown=65532:65532 /root-of-image/ /
USER 65532:65532
EXPOSE 7946/udp 7946/tcp 7980/tcp
HEALTHCHECK CMD ["/gossip", "check", "--live"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/gossip"]
CMD ["--help"]
