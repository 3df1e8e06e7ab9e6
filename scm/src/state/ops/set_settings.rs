//! Replaces the settings of the cluster, and records the differences. The proposer checks the values, because each
//! release knows other keys.

use std::collections::BTreeSet;

use ozone_proto::scm::{Setting, SettingChange};

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::ROW_VERSION;

const KEPT_CHANGES: usize = 200;

/// Row of `statefulServiceConfig`: the fields of [`ozone_proto::scm::ClusterSettings`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SettingsRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) revision: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) values: Vec<Setting>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) history: Vec<SettingChange>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SetSettings {
    /// The revision that the command replaces.
    #[prost(uint64, tag = "1")]
    pub(crate) revision: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) values: Vec<Setting>,
    #[prost(string, tag = "3")]
    pub(crate) user: String,
    #[prost(uint64, tag = "4")]
    pub(crate) time_ms: u64,
}

impl Op for SetSettings {
    fn name(&self) -> &'static str {
        "SetSettings"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        if view.model.settings().revision == self.revision {
            return Ok(());
        }
        let state = "out of date: see `ozone config history`, and repeat the change";
        Err(Refusal::bad_state(
            "the settings' revision",
            self.revision,
            state,
        ))
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let row = view.model.settings();
        let (before, after) = (Setting::map(&row.values), Setting::map(&self.values));
        let (revision, mut history) = (row.revision + 1, row.history.clone());
        for key in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            if before.get(key) != after.get(key) {
                history.push(SettingChange {
                    revision,
                    time_ms: self.time_ms,
                    user: self.user.clone(),
                    key: key.clone(),
                    before: before.get(key).cloned(),
                    after: after.get(key).cloned(),
                });
            }
        }
        out.push(Change::Settings(SettingsRow {
            version: ROW_VERSION,
            revision,
            values: Setting::list(after),
            history: history.split_off(history.len().saturating_sub(KEPT_CHANGES)),
        }));
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ops::testing::Fixture;

    #[test]
    fn the_history_is_bounded_and_a_stale_change_is_refused() {
        let set = |revision: u64| SetSettings {
            revision,
            values: Setting::list([("key".to_owned(), revision.to_string())].into()),
            ..SetSettings::default()
        };
        let mut fixture = Fixture::default();
        for revision in 0..300 {
            fixture.run(&set(revision)).unwrap();
        }
        assert!(fixture.run(&set(299)).is_err());
        let history = &fixture.model.settings().history;
        assert_eq!(history.len(), KEPT_CHANGES);
        let last = history.last().unwrap();
        assert_eq!(
            (last.revision, last.before(), last.after()),
            (300, "298", "299")
        );
    }
}
