# Build from the root of the repository: docker build -f deploy/docker/Dockerfile -t orrery:0.4.0 .

FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
# The commit for `orrery --version`, because the build context has no git history.
ARG KV_BUILD_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --release --locked -p kv --bin orrery \
    && install -s target/release/orrery /usr/local/bin/orrery

FROM debian:bookworm-slim
# The two scripts need curl and jq. Debian removes superseded versions from its archive, so a pin would break the build.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl jq \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 orrery \
    && useradd --uid 10001 --gid 10001 --no-log-init --home-dir /var/lib/orrery --shell /usr/sbin/nologin orrery \
    && install -d -o orrery -g orrery -m 700 /var/lib/orrery
COPY --from=build /usr/local/bin/orrery /usr/local/bin/orrery
COPY --chmod=755 deploy/docker/entrypoint.sh /usr/local/bin/orrery-entrypoint
COPY --chmod=755 deploy/kubernetes/pre-stop.sh /usr/local/bin/orrery-pre-stop

# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
WORKDIR /var/lib/orrery
VOLUME /var/lib/orrery
# Clients, HTTP and peers.
EXPOSE 7001 8001 17001
ENTRYPOINT ["orrery-entrypoint"]
CMD ["serve"]
