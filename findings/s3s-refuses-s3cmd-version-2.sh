#!/usr/bin/env bash
# A server on s3s 0.17.0 refuses each request of `s3cmd --signature-v2`, although Version 2 is enabled. s3cmd sends
# `x-amz-date` as a date of RFC 2822, like the examples in Amazon's guide to that version. s3s parses the header only in the
# format of Version 4.
#
# Expected: both versions pass the authentication, and reach the handler, which answers NotImplemented.
# Needs cargo and Python 3.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src
cat >Cargo.toml <<'TOML'
[package]
name = "probe"
edition = "2024"

[dependencies]
hyper = { version = "1", features = ["http1", "server"] }
hyper-util = { version = "0.1", features = ["tokio"] }
s3s = "=0.17.0"
tokio = { version = "1", features = ["macros", "net", "rt"] }

[profile.dev]
debug = false
TOML
cat >src/main.rs <<'RUST'
use std::sync::Arc;

struct Empty;
impl s3s::S3 for Empty {}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::io::Result<()> {
    let mut config = s3s::config::S3Config::default();
    config.enable_sig_v2 = true;
    let mut builder = s3s::service::S3ServiceBuilder::new(Empty);
    builder.set_config(Arc::new(s3s::config::StaticConfigProvider::new(Arc::new(config))));
    builder.set_auth(s3s::auth::SimpleAuth::from_single("ann", "secret"));
    let (service, listener) = (builder.build(), tokio::net::TcpListener::bind("127.0.0.1:0").await?);
    println!("{}", listener.local_addr()?);
    loop {
        let stream = hyper_util::rt::TokioIo::new(listener.accept().await?.0);
        let _ = hyper::server::conn::http1::Builder::new().serve_connection(stream, service.clone()).await;
    }
}
RUST
CARGO_TARGET_DIR=target cargo build --quiet
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check s3cmd==2.4.0

coproc target/debug/probe
trap 'kill "$COPROC_PID"; rm -rf "$dir"' EXIT
read -r address <&"${COPROC[0]}"
list() {
  venv/bin/s3cmd --config /dev/null --no-ssl --host "$address" --host-bucket "$address" --region us-east-1 \
    --access_key ann --secret_key secret --max-retries 0 "$@" ls 2>&1 | tail -1 || true
}
v4=$(list) v2=$(list --signature-v2)
echo "s3s 0.17.0, s3cmd 2.4.0"
echo "Version 4: $v4"
echo "Version 2: $v2"
[[ $v4 == *NotImplemented* && $v2 == *'invalid x-amz-date'* ]]
