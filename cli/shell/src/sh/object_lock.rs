//! `ozone sh bucket set-object-lock`, the options of `key lock`, and locks as JSON.

use clap::{ArgGroup, ValueEnum};
use ozone_client::objects::{KeyName, Objects};
use ozone_client::proto::InodeLock;
use ozone_client::wire::settings::{
    DefaultRetention, LockChange, ObjectLock, Retention, RetentionMode,
};
use serde::Serialize;

use crate::error::Result;
use crate::output::json::Instant;
use crate::shell::Shell;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Mode {
    /// Owners and administrators can end the retention early
    Governance,
    /// No user can end the retention early
    Compliance,
}

impl Mode {
    fn number(self) -> i32 {
        i32::from(match self {
            Self::Governance => RetentionMode::Governance,
            Self::Compliance => RetentionMode::Compliance,
        })
    }
}

#[derive(Debug, Clone, clap::Args)]
#[command(group(ArgGroup::new("period").args(["days", "years"]).requires("mode")))]
pub(crate) struct SetObjectLock {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "URI")]
    uri: String,
    /// The mode of the default retention for new keys (default: no retention)
    #[arg(long, ignore_case = true, requires = "period")]
    mode: Option<Mode>,
    /// The length of the default retention in days
    #[arg(long)]
    days: Option<u32>,
    /// The length of the default retention in years
    #[arg(long)]
    years: Option<u32>,
}

impl SetObjectLock {
    pub(crate) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let (volume, bucket) = address.bucket()?;
        let default_retention = self.mode.map(|mode| DefaultRetention {
            mode: mode.number(),
            days: self.days.unwrap_or(0),
            years: self.years.unwrap_or(0),
        });
        let objects = shell.client(&address).await?.objects();
        Ok(objects
            .set_bucket_setting(volume, bucket, ObjectLock { default_retention })
            .await?)
    }
}

#[derive(Debug, Clone, clap::Args)]
#[command(group(ArgGroup::new("change").args(["mode", "no_retention", "legal_hold"]).required(true).multiple(true)))]
pub(crate) struct LockOptions {
    /// The mode of the retention
    #[arg(long, ignore_case = true, requires = "until")]
    mode: Option<Mode>,
    /// The end of the retention, such as 2035-01-01T00:00:00Z
    #[arg(long, value_name = "TIME", requires = "mode")]
    until: Option<jiff::Timestamp>,
    /// Remove the retention
    #[arg(long, conflicts_with = "mode")]
    no_retention: bool,
    /// Turn the legal hold on or off; it protects the key until it is turned off
    #[arg(long, value_parser = ["on", "off"])]
    legal_hold: Option<String>,
    /// Allow a governance retention to be shortened, removed or changed
    #[arg(long)]
    bypass_governance: bool,
}

impl LockOptions {
    pub(crate) async fn apply(self, objects: &Objects, key: KeyName<'_>) -> Result<()> {
        let retention = self.mode.zip(self.until).map(|(mode, until)| Retention {
            mode: mode.number(),
            until_ms: until.as_millisecond().max(0).cast_unsigned(),
        });
        let change = LockChange {
            retention: retention.or(self.no_retention.then(Retention::default)),
            legal_hold: self.legal_hold.map(|it| it == "on"),
        };
        Ok(objects
            .bypassing_governance(self.bypass_governance)
            .set_object_lock(key, change)
            .await?)
    }
}

/// The lock of a key.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LockView {
    mode: &'static str,
    retain_until: Option<Instant>,
    legal_hold: bool,
}

impl LockView {
    pub(crate) fn of(lock: InodeLock) -> Option<Self> {
        (lock != InodeLock::default()).then(|| Self {
            mode: lock.mode().name(),
            retain_until: lock.until.map(|it| Instant(it.wall_ms)),
            legal_hold: lock.legal_hold(),
        })
    }
}

/// The default retention of a bucket.
#[derive(Debug, Serialize)]
pub(crate) struct DefaultView {
    mode: &'static str,
    days: u32,
    years: u32,
}

impl From<&ObjectLock> for DefaultView {
    fn from(setting: &ObjectLock) -> Self {
        let default = setting.default_retention.unwrap_or_default();
        Self {
            mode: default.mode().name(),
            days: default.days,
            years: default.years,
        }
    }
}
