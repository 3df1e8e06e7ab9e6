//! A host's copy of the cluster's settings, with which it starts while SCM is away.

use std::time::Duration;

use anyhow::{Context, Result};
use nix::unistd::{AccessFlags, access};
use ozone_common::report;
use ozone_config::{Config, cluster};
use ozone_proto::scm::{
    ClusterSettings, GetMembersRequest, GetMembersResponse, GetSettingsRequest, RunningSettings,
    Setting,
};
use ozone_scm::{AdminClient, DiscoveryClient, ScmOptions};

use crate::daemon::blocking;
use crate::host::account::Tier;
use crate::host::control::capture;
use crate::host::credentials::{self, Holder};
use crate::host::site::Host;
use crate::host::{block_on, files};

const DEADLINE: Duration = Duration::from_secs(30);

/// Asks SCM for the members, and updates the copy.
///
/// Withholds an order while the copy is old, because a restart would miss the change. SCM repeats the order.
pub(in crate::host) async fn ask(
    client: &DiscoveryClient,
    config: &Config,
    request: GetMembersRequest,
) -> Result<GetMembersResponse> {
    let file = config
        .cluster_copy()
        .context("this host is in no cluster")?;
    let before = tokio::fs::read_to_string(&file).await.ok();
    let mut reply = client.members(request).await?;
    let text = reply
        .settings
        .as_ref()
        .map(|it| cluster::format_copy(&Setting::map(&it.values)));
    if let Some(text) = text.filter(|it| before.as_ref() != Some(it)) {
        reply.order = None;
        let written = blocking(move || {
            // Another process may have written a newer reply. Beside servers, a gateway leaves the file to them.
            let is_unchanged = std::fs::read_to_string(&file).ok() == before;
            if is_unchanged && access(&file.with_file_name(""), AccessFlags::W_OK).is_ok() {
                files::publish(&file, &text)?;
            }
            anyhow::Ok(())
        });
        // A full disk must not hide new members. The next call tries again, and the doctor shows old values.
        if let Err(error) = written.await? {
            tracing::debug!(%error, "cannot update the copy of the cluster's settings");
        }
    }
    Ok(reply)
}

/// Replaces the copy.
pub(in crate::host) fn write(host: &Host, values: &[Setting]) -> Result<()> {
    let file = host
        .config
        .cluster_copy()
        .context("this host is in no cluster")?;
    files::publish(&file, &cluster::format_copy(&Setting::map(values)))
}

/// Updates the copy if SCM answers, and returns the host with it. A service that fails at its start cannot do so.
pub(in crate::host) fn fetch(host: &Host) -> Result<Host> {
    if let Some(tier) = [Tier::Servers, Tier::Web]
        .into_iter()
        .find(|it| host.runs_any(*it))
        && capture(host.ozone_as(tier)?.args(["host", "fetch"])).is_err()
    {
        report!("ozone: SCM has not sent the cluster's settings, so this host uses its last copy");
    }
    host.reloaded()
}

/// Returns the settings that a service reports.
pub(in crate::host) fn running(config: &Config) -> RunningSettings {
    RunningSettings {
        cluster: Setting::list(config.cluster_values()),
        overrides: Setting::list(config.overrides()),
    }
}

/// Asks with the administrator's certificate, because the other services have none yet.
pub(in crate::host) fn of_restored_scm(host: &Host) -> Result<Vec<Setting>> {
    let config = credentials::select(host.config.clone(), &[Holder::Administrator])?;
    Ok(stored(&connect(&config)?)?.values)
}

pub(super) fn connect(config: &Config) -> Result<AdminClient> {
    Ok(AdminClient::new(
        &ScmOptions::new(config.clone()),
        None,
        DEADLINE,
    )?)
}

pub(super) fn stored(scm: &AdminClient) -> Result<ClusterSettings> {
    let call = scm.call(|mut scm| async move { scm.get_settings(GetSettingsRequest {}).await });
    Ok(block_on(call)?)
}
