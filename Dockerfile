# Build from source:
#   docker build -t ozone .
# Or use the Debian package that `make dist` wrote to dist:
#   docker build -t ozone --build-arg PACKAGE=prebuilt .
ARG DEBIAN=bookworm
ARG PACKAGE=compiled
ARG BASE=debian:${DEBIAN}-slim

FROM rust:1.100.1-${DEBIAN} AS compiled
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev libkrb5-dev
# Use the image's toolchain, without the extra components in rust-toolchain.toml.
ENV RUSTUP_TOOLCHAIN=1.100.1
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    OZONE_BUILD_CACHE=/src/target/native scripts/native.sh && cargo build --locked --release --package ozone && scripts/dist.sh target/release/ozone /out

FROM scratch AS prebuilt
COPY dist/*.deb /out/

FROM ${PACKAGE} AS package

FROM ${BASE}
# The id is fixed, because volumes outlast the image. The Jobs of the Helm charts call Kubernetes with curl.
RUN --mount=type=bind,from=package,source=/out,target=/out \
    groupadd --gid 10001 ozone && useradd --uid 10001 --gid ozone --home-dir /var/lib/ozone --no-create-home ozone && \
    apt-get update && apt-get install -y --no-install-recommends ca-certificates curl tini /out/*.deb && rm -rf /var/lib/apt/lists/* && \
    install -d -o ozone -g ozone /var/lib/ozone/conf
COPY --chmod=755 deploy/docker/ready.sh /usr/local/bin/ozone-ready
ENV OZONE_CONF_DIR=/var/lib/ozone/conf
VOLUME /var/lib/ozone
EXPOSE 9878 9888
USER 10001:10001
# tini reaps the supervisors that `ozone host restart` leaves behind.
ENTRYPOINT ["tini", "--", "ozone"]
# The services run as the owner of --dir, and the top of a volume may belong to root.
CMD ["host", "run", "--dir=/var/lib/ozone/host"]
