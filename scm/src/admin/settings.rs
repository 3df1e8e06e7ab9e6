//! The settings that the cluster stores for its hosts (docs/design/metadata.md).

use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_config::cluster;
use ozone_proto::scm::{ChangeSettingsRequest, ClusterSettings, Setting};
use ozone_security::identity::{Role, Subject};
use ozone_telemetry::audit::shortened;

use crate::config::settings::Settings;
use crate::error::ScmError;
use crate::log::Log;
use crate::state::machine::Store;
use crate::state::ops::{Command, SetSettings};

const CONFIGURED_BY_HAND: &str = "only a cluster from `ozone init` stores settings: edit ozone-site.xml on each host, or pass --set to `ozone up`";

/// Reads and changes the settings at the leader.
pub(crate) struct SettingsAdmin {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
}

/// Returns the settings without their history. Until some are stored, the copy of this SCM's host counts. `None` if that
/// host was configured by hand.
pub(super) fn current(settings: &Settings, store: &Store) -> Option<ClusterSettings> {
    let copy = settings.cluster_copy.as_ref()?;
    let model = store.model();
    let row = model.settings();
    Some(ClusterSettings {
        revision: row.revision,
        values: if row.revision == 0 {
            Setting::list(copy.clone())
        } else {
            row.values.clone()
        },
        history: Vec::new(),
    })
}

impl SettingsAdmin {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
    ) -> Self {
        Self {
            settings: settings.clone(),
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
        }
    }

    /// Like [`current`]. A new or rebuilt SCM first stores the copy of its host.
    pub(crate) async fn values(&self) -> Option<ClusterSettings> {
        let found = current(&self.settings, &self.store)?;
        if found.revision > 0 || found.values.is_empty() {
            return Some(found);
        }
        // The next call tries again.
        let _ = self.propose(0, found.values, "root".to_owned()).await;
        current(&self.settings, &self.store)
    }

    /// Returns whether `user` is an administrator now, so that a change needs no restart.
    pub(crate) fn is_administrator(&self, user: &str) -> bool {
        let stored = || {
            let values = current(&self.settings, &self.store)?.values;
            let mut values = values.into_iter();
            values.find(|it| it.key == crate::config::settings::ADMINISTRATORS_KEY)
        };
        let list = self.settings.administrators.clone();
        let list = list.or_else(|| Some(stored()?.value)).unwrap_or_default();
        user == "root" || (!user.is_empty() && list.split(',').any(|name| name.trim() == user))
    }

    /// Returns the settings with their history.
    pub(crate) async fn describe(&self) -> Result<ClusterSettings, ScmError> {
        let found = self.values().await;
        let found = found.ok_or_else(|| ScmError::Refused(CONFIGURED_BY_HAND.to_owned()))?;
        let history = self.store.model().settings().history.clone();
        Ok(ClusterSettings { history, ..found })
    }

    /// A request that changes nothing succeeds, so that a retry does.
    pub(crate) async fn change(
        &self,
        request: &ChangeSettingsRequest,
        caller: Option<Subject>,
    ) -> Result<ClusterSettings, ScmError> {
        let found = self.describe().await?;
        let user = author(request, caller)?;
        let before = Setting::map(&found.values);
        let after = cluster::changed(&before, &Setting::map(&request.set), &request.unset)
            .map_err(|error| ScmError::Refused(error.to_string()))?;
        if after != before {
            // A revision from the future must not replace values that this call has not seen.
            let revision = request.revision.min(found.revision);
            self.propose(revision, Setting::list(after), user).await?;
        }
        self.describe().await
    }

    async fn propose(
        &self,
        revision: u64,
        values: Vec<Setting>,
        user: String,
    ) -> Result<(), ScmError> {
        let set = SetSettings {
            revision,
            values,
            user,
            time_ms: self.clock.wall_ms(),
        };
        self.log.propose(Command::SetSettings(set)).await.map(drop)
    }
}

/// Returns the user for the history. Only root may change critical keys: the place of backups, for one, yields the CA's key.
fn author(request: &ChangeSettingsRequest, caller: Option<Subject>) -> Result<String, ScmError> {
    let Some(caller) = caller.filter(|it| it.role != Role::Client || it.id != "root") else {
        return Ok("root".to_owned());
    };
    let mut keys = request.set.iter().map(|it| &it.key).chain(&request.unset);
    if let Some(key) = keys.find(|key| cluster::is_critical(cluster::name_of(key))) {
        return Err(ScmError::Refused(format!(
            "only root may change {}: run `ozone config` as root on a manager",
            shortened(key)
        )));
    }
    Ok(match caller.role {
        Role::Client => caller.id,
        Role::Recon => format!("{} (console)", shortened(&request.user)),
        _ => caller.common_name(),
    })
}
