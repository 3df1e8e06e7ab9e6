//! The journal's options of `ozone sh bucket create` and `update`.

use std::time::Duration;

use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::settings::Journal;
use ozone_common::units::{format_duration, format_size, parse_duration_with_unit, parse_size};
use serde::Serialize;

use crate::error::Result;
use crate::shell::Shell;

#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub(crate) struct JournalOptions {
    /// Whether to record changes for `ozone history` and events; `off` deletes all entries (a new bucket has `on`,
    /// unless it is a GDPR bucket)
    #[arg(long, value_name = "STATE", value_parser = ["on", "off"])]
    journal: Option<String>,
    /// Keep the entries of the journal for this long (a new bucket has 7d)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
    journal_age: Option<Duration>,
    /// Maximum size of the journal (a new bucket has 64MB, and only an administrator may allow more)
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    journal_size: Option<u64>,
}

impl JournalOptions {
    /// Returns the setting `old` with the given options, or `None` without any.
    pub(super) fn over(&self, old: Option<Journal>, is_gdpr: bool) -> Option<Journal> {
        let old = Journal::in_effect(old, is_gdpr);
        // The OM would take 0 for the default, but refuses 1.
        let millis = |age: Duration| u64::try_from(age.as_millis()).unwrap_or(u64::MAX).max(1);
        (*self != Self::default()).then(|| Journal {
            max_age_ms: self.journal_age.map_or(old.max_age_ms, millis),
            max_bytes: self.journal_size.map_or(old.max_bytes, |it| it.max(1)),
            is_off: self.journal.as_ref().map_or(old.is_off, |it| it == "off"),
        })
    }

    pub(super) async fn update(&self, uri: &str, shell: &Shell<'_>) -> Result<()> {
        if *self == Self::default() {
            return Ok(());
        }
        let address = shell.address(uri).await?;
        let (volume, bucket) = address.bucket()?;
        let objects = shell.client(&address).await?.objects();
        let info = objects.info_bucket(volume, bucket).await?;
        let is_gdpr = info.metadata.contains(&gdpr_flag());
        let edit = |old| Ok(self.over(old, is_gdpr));
        objects.edit_bucket_setting(volume, bucket, edit).await
    }
}

/// A journal whose setting was changed, as JSON.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct JournalView {
    enabled: bool,
    max_age: String,
    max_size: String,
}

impl From<&Journal> for JournalView {
    fn from(setting: &Journal) -> Self {
        let setting = Journal::in_effect(Some(*setting), false);
        Self {
            enabled: !setting.is_off,
            max_age: format_duration(Duration::from_millis(setting.max_age_ms)),
            max_size: format_size(setting.max_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_keeps_the_others_and_does_not_turn_on_the_journal_of_a_gdpr_bucket() {
        let size = JournalOptions {
            journal_size: Some(1 << 20),
            ..Default::default()
        };
        let old = Journal {
            max_age_ms: 5000,
            ..Default::default()
        };
        let new = size.over(Some(old), true).unwrap();
        assert_eq!(
            (new.max_age_ms, new.max_bytes, new.is_off),
            (5000, 1 << 20, false)
        );
        assert!(size.over(None, true).unwrap().is_off);
        assert_eq!(JournalOptions::default().over(Some(old), false), None);
    }
}
