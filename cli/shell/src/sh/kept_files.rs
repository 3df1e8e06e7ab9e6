//! The option and the view of the deleted files that a bucket keeps.

use std::time::Duration;

use ozone_client::wire::om::BucketInfo;
use ozone_client::wire::settings::{TypedSetting, Undelete};
use ozone_common::units::{format_duration, parse_duration_with_unit};
use serde::Serialize;

/// The value of `--undelete`: `None` for `off`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention(pub(crate) Option<Undelete>);

impl std::str::FromStr for Retention {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self(None));
        }
        let time = parse_duration_with_unit(text).map_err(|error| error.to_string())?;
        let retention_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Ok(Self(Some(Undelete { retention_ms })))
    }
}

/// `kept_bytes` counts all copies, like a quota.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UndeleteView {
    retention: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_files: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_bytes: Option<u64>,
}

impl UndeleteView {
    /// Returns `None` unless the bucket has the setting, or files that still await their removal.
    pub(crate) fn of(info: &BucketInfo) -> Option<Self> {
        let retention = match Undelete::find(&info.settings) {
            Some(it) => format_duration(Duration::from_millis(it.retention_ms)),
            None => info.kept.map(|_| "off".to_owned())?,
        };
        Some(Self {
            retention,
            kept_files: info.kept.map(|it| it.names),
            kept_bytes: info.kept.map(|it| it.space),
        })
    }
}
