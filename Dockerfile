# Build from source:
#   docker build -t ozone .
# Or use the Debian package that `make dist` wrote to dist/out:
#   docker build -t ozone --build-arg PACKAGE=prebuilt .
ARG DEBIAN=bookworm
ARG PACKAGE=compiled

FROM rust:1.95.0-${DEBIAN} AS compiled
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev libkrb5-dev mold
# Use the image's toolchain, without the extra components in rust-toolchain.toml.
ENV RUSTUP_TOOLCHAIN=1.95.0
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    OZONE_BUILD_CACHE=/src/target/native scripts/native.sh && cargo build --locked --release --package ozone && scripts/dist.sh target/release/ozone /out

FROM scratch AS prebuilt
COPY dist/out/*.deb /out/

FROM ${PACKAGE} AS package

FROM debian:${DEBIAN}-slim
RUN --mount=type=bind,from=package,source=/out,target=/out \
    apt-get update && apt-get install -y --no-install-recommends /out/*.deb && rm -rf /var/lib/apt/lists/*
COPY --chmod=755 dist/docker/run-machine.sh /usr/local/bin/run-machine
ENV OZONE_CONF_DIR=/etc/ozone
ENTRYPOINT ["ozone"]
