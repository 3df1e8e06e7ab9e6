//! The health and metrics listeners of the S3 gateway and of mounts.

use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, anyhow};
use ozone_client::Client;
use ozone_common::net::TcpNet;
use ozone_config::{Config, HostPort};
use ozone_fs::MountedFs;
use ozone_http::{Health, HttpServer, Monitoring, health_check};

const S3_KEY: &str = "ozone.s3g.webadmin.http-address";

/// Several gateways may share a host, so only an address that was set explicitly has to be free.
pub(crate) async fn of_s3(config: &Config, client: &Client) -> Result<Option<HttpServer>> {
    let daemon = describe(("S3Gateway", "S3GatewayMetrics"), "s3_", config, client)?;
    match listen(config.get_address(S3_KEY)?, S3_KEY, daemon).await {
        Err(error) if !config.is_set(S3_KEY) => {
            tracing::warn!(%error, "this gateway serves no health and metrics");
            Ok(None)
        }
        started => started.map(Some),
    }
}

/// Must precede the mount, whose metrics register at their first use. The caller then sets `mounted`.
pub(crate) async fn of_mount(
    address: HostPort,
    config: &Config,
    client: &Client,
    mounted: Arc<OnceLock<MountedFs>>,
) -> Result<HttpServer> {
    let mut daemon = describe(("Mount", "MountMetrics"), "fs_", config, client)?;
    let of_client = daemon.health;
    daemon.health = health_check(move || {
        let (health, failure) = (of_client(), mounted.get().and_then(MountedFs::failure));
        async move {
            match failure {
                Some(panic) => Health {
                    healthy: false,
                    details: [("mount", panic.to_string())].into_iter().collect(),
                },
                None => health.await,
            }
        }
    });
    listen(address, "the mount option metrics", daemon).await
}

fn describe(
    names: (&'static str, &'static str),
    prefix: &'static str,
    config: &Config,
    client: &Client,
) -> Result<Monitoring> {
    Ok(Monitoring {
        names,
        prefix,
        config: config.clone(),
        secure: config.get_bool("ozone.security.enabled")?,
        health: client.health_check(),
    })
}

async fn listen(address: HostPort, setting: &str, daemon: Monitoring) -> Result<HttpServer> {
    let context = format!("{setting}: {address}");
    let resolved = tokio::task::spawn_blocking(move || address.resolve()).await?;
    let started = HttpServer::monitor(&TcpNet, resolved.context(context)?, daemon).await;
    started.map_err(|error| anyhow!(error.hint(setting)))
}
