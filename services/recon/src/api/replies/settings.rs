//! The settings of the cluster.

use serde::Serialize;
use utoipa::ToSchema;

use crate::settings::Difference;

/// A key that the cluster can store.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SettingInfo {
    pub(crate) key: String,
    /// Null for the default.
    pub(crate) value: Option<String>,
    pub(crate) description: &'static str,
    /// Whether only root may change it, with `ozone config`.
    pub(crate) is_critical: bool,
    /// The commands that read it at their start, such as `om` and `mount`.
    pub(crate) readers: Vec<String>,
}

/// One change of a key. Null stands for the default.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SettingChange {
    pub(crate) time_ms: u64,
    pub(crate) user: String,
    pub(crate) key: String,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
}

/// The results of `ozone config get`, `diff` and `history`.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct Settings {
    /// Null for a cluster that stores no settings. The lists are then empty.
    pub(crate) revision: Option<u64>,
    pub(crate) keys: Vec<SettingInfo>,
    pub(crate) differences: Vec<Difference>,
    /// The services whose settings are unknown.
    pub(crate) unreported: Vec<String>,
    /// The newest first.
    pub(crate) history: Vec<SettingChange>,
}
