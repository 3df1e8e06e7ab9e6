//! Shows and changes the settings of the cluster. SCM checks each value, and refuses Recon the critical keys.

use std::collections::BTreeSet;

use ozone_config::{KEYS, cluster, keys};
use ozone_proto::scm::{ChangeSettingsRequest, GetSettingsRequest, Setting};

use super::replies::settings::{SettingChange, SettingInfo, Settings};
use super::{Call, Result, within_deadline};
use crate::settings::{differences, unreported};

/// Returns all keys that a cluster can store, and the stored ones that the registry lacks.
fn describe(values: &cluster::Values) -> Vec<SettingInfo> {
    let mut names: BTreeSet<&str> = KEYS.iter().map(|it| it.name).collect();
    names.retain(|name| cluster::is_cluster_wide(name));
    names.extend(values.keys().map(String::as_str));
    let info = |key: &str| SettingInfo {
        key: key.to_owned(),
        value: values.get(key).cloned(),
        description: keys::spec(key).map_or("", |it| it.doc),
        is_critical: cluster::is_critical(key),
        readers: cluster::readers(key)
            .iter()
            .map(|it| (*it).to_owned())
            .collect(),
    };
    names.into_iter().map(info).collect()
}

pub(super) async fn show(call: Call) -> Result<Settings> {
    let seen = call.seen();
    let mut scm = call.app.recon.probe.scm_leader(&seen)?;
    let Some(report) = seen.scm().filter(|it| it.settings.is_some()) else {
        return Ok(Settings::default());
    };
    let stored = within_deadline(scm.get_settings(GetSettingsRequest {})).await?;
    let history = stored.history.into_iter().rev().map(|it| SettingChange {
        time_ms: it.time_ms,
        user: it.user,
        key: it.key,
        before: it.before,
        after: it.after,
    });
    Ok(Settings {
        revision: Some(stored.revision),
        keys: describe(&Setting::map(&stored.values)),
        differences: differences(report),
        unreported: unreported(&seen),
        history: history.collect(),
    })
}

/// Without a `value`, the key returns to its default.
pub(super) async fn change(
    call: &Call,
    revision: u64,
    key: String,
    value: Option<String>,
) -> Result<()> {
    call.visitor.check_administrator()?;
    let names_administrators = key.contains("administrators");
    let (set, unset) = match value {
        Some(value) => (vec![Setting { key, value }], Vec::new()),
        None => (Vec::new(), vec![key]),
    };
    let request = ChangeSettingsRequest {
        revision,
        set,
        unset,
        user: call.visitor.name().unwrap_or_default().to_owned(),
    };
    within_deadline(call.scm()?.change_settings(request)).await?;
    if names_administrators {
        // In Recon's own name, because the visitor may have removed itself.
        let own = call.app.recon.client().await?;
        let mut reply = own.accounts().sync_identities(&[]).await?;
        if !reply.is_recorded {
            reply
                .differences
                .push("until the upgrade is finalized, the OMs need a restart".to_owned());
        }
        if !reply.differences.is_empty() {
            let notes = reply.differences.join("; ");
            return Err(super::ApiError::invalid(format!(
                "the change is stored, but {notes}"
            )));
        }
    }
    Ok(())
}
