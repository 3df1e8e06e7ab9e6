//! Lifecycle rules: which action is due for a key or a version (docs/guide/s3.md).

pub mod scan;
#[cfg(test)]
mod tests;
pub mod walk;

use ozone_model::{DiskClass, Redundancy, Scheme, StoragePolicy};
use ozone_om_schema::BucketSettingKey;
use ozone_proto::namespace::{BucketRow, DirRef, InodeKind, InodeRow, Moment, MultipartRow};
use ozone_proto::settings::{Due, Expiry, LifecycleFilter, LifecycleRule, Setting, SettingKind};

use crate::error::Result;
use crate::state::arrival;
use crate::state::mirror;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

pub const DAY_MS: u64 = 86_400_000;
/// The scheme of the class STANDARD_IA.
pub const SCHEME: Scheme = Scheme::RS_3_2;
/// As in S3, a smaller key is transitioned only by a rule with a condition on the size.
const MIN_TRANSITION_BYTES: u64 = 128 << 10;

/// The place of a version among those of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rank {
    /// `ancestors_ms` is the [arrival of its directories](arrival::of_ancestors).
    Current { ancestors_ms: u64 },
    /// A delete marker without other versions.
    LoneMarker,
    /// `newer` counts the noncurrent versions before it.
    Noncurrent { since_ms: u64, newer: usize },
}

impl Rank {
    /// Returns the rank of the current version of `key`.
    fn current(rows: &impl Rows, root: &DirRef, key: &str) -> Result<Self> {
        let ancestors_ms = arrival::of_ancestors(rows, root, key)?;
        Ok(Self::Current { ancestors_ms })
    }

    /// Returns the time from which rules count, and the number of noncurrent versions before this one.
    fn start_of_age(self, row: &InodeRow) -> (u64, usize) {
        match self {
            Self::Noncurrent { since_ms, newer } => (since_ms, newer),
            Self::Current { ancestors_ms } => (created_ms(row).max(ancestors_ms), 0),
            Self::LoneMarker => (created_ms(row), 0),
        }
    }

    pub fn is_current(self) -> bool {
        matches!(self, Self::Current { .. })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Expire,
    Transition(StoragePolicy),
}

/// The enabled rules of a bucket.
#[derive(PartialEq)]
pub struct Schedule {
    rules: Vec<LifecycleRule>,
    day_ms: u64,
    /// Whether the expiry of a current key keeps it as a version.
    keeps_versions: bool,
}

/// Returns when a rule expires the current key `row`, for `x-amz-expiration`.
pub fn expiry(
    rows: &impl Rows,
    root: &DirRef,
    key: &str,
    row: &InodeRow,
) -> Result<Option<Expiry>> {
    if root.snapshot != 0 || row.noncurrent_key().is_some() {
        return Ok(None);
    }
    let schedule = Schedule {
        rules: enabled_rules(rows, root)?,
        day_ms: DAY_MS,
        keeps_versions: false,
    };
    if schedule.rules.is_empty() {
        return Ok(None);
    }
    Ok(schedule.expiry(key, row, arrival::of_ancestors(rows, root, key)?))
}

/// Returns when a rule aborts `upload`, for `x-amz-abort-date`.
pub fn upload_expiry(
    rows: &impl Rows,
    bucket: &BucketRow,
    upload: &MultipartRow,
) -> Result<Option<Expiry>> {
    Ok(Schedule::of(rows, bucket, DAY_MS)?.upload_expiry(upload))
}

/// Whether any bucket has rules.
pub fn is_in_use(rows: &impl Rows) -> Result<bool> {
    let keys = BucketSettingKey::of_kind(SettingKind::Lifecycle);
    Ok(!tables::BUCKET_SETTING.scan_keys(rows, &keys, 1)?.is_empty())
}

fn enabled_rules(rows: &impl Rows, root: &DirRef) -> Result<Vec<LifecycleRule>> {
    let key = BucketSettingKey::new(SettingKind::Lifecycle as u64, root.volume(), root.bucket());
    Ok(
        match tables::BUCKET_SETTING
            .get(rows, &key)?
            .and_then(|it| it.setting)
        {
            Some(Setting::Lifecycle(it)) => {
                it.rules.into_iter().filter(|rule| rule.enabled).collect()
            }
            _ => Vec::new(),
        },
    )
}

impl Schedule {
    pub fn of(rows: &impl Rows, bucket: &BucketRow, day_ms: u64) -> Result<Self> {
        let rules = match mirror::is_fenced(bucket) {
            true => Vec::new(),
            false => enabled_rules(rows, &namespace::bucket_root(bucket))?,
        };
        Ok(Self {
            rules,
            day_ms,
            keeps_versions: bucket.versioning.is_some_and(|it| it.enabled),
        })
    }

    /// Whether any transition leads to erasure coding.
    pub fn stripes(&self) -> bool {
        self.rules
            .iter()
            .flat_map(transitions)
            .any(|it| !it.keeps_redundancy)
    }

    /// Drops the transitions to erasure coding, or with `all` every one.
    pub fn drop_transitions(&mut self, all: bool) {
        for rule in &mut self.rules {
            for due in [&mut rule.transition, &mut rule.noncurrent_transition] {
                due.take_if(|it| all || !it.keeps_redundancy);
            }
        }
    }

    /// Returns the most noncurrent versions that a rule spares.
    pub fn spared_versions(&self) -> usize {
        self.rules
            .iter()
            .flat_map(actions_on_keys)
            .map(|due| due.spared_versions as usize)
            .max()
            .unwrap_or(0)
    }

    /// Returns disjoint prefixes that cover all keys on which a rule acts.
    pub fn prefixes(&self) -> Vec<String> {
        let rules = self
            .rules
            .iter()
            .filter(|rule| rule.expires_lone_markers() || actions_on_keys(rule).next().is_some());
        let mut prefixes: Vec<_> = rules.map(|rule| prefix_of(rule).to_owned()).collect();
        prefixes.sort();
        prefixes.dedup_by(|longer, kept| longer.starts_with(kept.as_str()));
        prefixes
    }

    /// Returns the action that is due. Expiry goes before transition, and waits for the end of a lock.
    pub fn action(&self, key: &str, row: &InodeRow, rank: Rank, now: Moment) -> Option<Action> {
        let (since_ms, newer) = rank.start_of_age(row);
        let is_due = |due: Option<Due>| {
            due.is_some_and(|due| {
                newer >= due.spared_versions as usize && self.time_ms(due, since_ms) <= now.wall_ms
            })
        };
        let may_expire =
            (rank.is_current() && self.keeps_versions) || !row.object_lock().is_active(now);
        let has = StoragePolicy::of_row(row.replication);
        let mut to = has;
        for rule in self.matching(key, row) {
            let (expires, transition) = match rank {
                Rank::Current { .. } => (is_due(rule.expiration), rule.transition),
                Rank::LoneMarker => (rule.expires_lone_markers() || is_due(rule.expiration), None),
                Rank::Noncurrent { .. } => (
                    is_due(rule.noncurrent_expiration),
                    rule.noncurrent_transition,
                ),
            };
            if expires && may_expire {
                return Some(Action::Expire);
            }
            let names_size = rule
                .filter
                .as_ref()
                .is_some_and(|it| it.larger_than.or(it.smaller_than).is_some());
            if is_due(transition) && (names_size || row.size >= MIN_TRANSITION_BYTES) {
                to.class = DiskClass::Disk;
                if transition.is_some_and(|it| !it.keeps_redundancy)
                    && has.redundancy.scheme().is_none()
                {
                    to.redundancy = Redundancy::ErasureCoded(SCHEME);
                }
            }
        }
        (to != has && !row.is_delete_marker()).then_some(Action::Transition(to))
    }

    /// Returns the next time after `now` at which the age of a version can change its [`action`](Self::action), or
    /// `u64::MAX`.
    fn next_due_ms(&self, key: &str, row: &InodeRow, rank: Rank, now: Moment) -> u64 {
        let (since_ms, _) = rank.start_of_age(row);
        let dues = self.matching(key, row).flat_map(|rule| match rank {
            Rank::Noncurrent { .. } => [rule.noncurrent_expiration, rule.noncurrent_transition],
            _ => [rule.expiration, rule.transition],
        });
        let times = dues.flatten().map(|due| self.time_ms(due, since_ms));
        let later = times.filter(|time_ms| *time_ms > now.wall_ms);
        later.min().unwrap_or(u64::MAX)
    }

    pub fn has_aborts(&self) -> bool {
        self.rules.iter().any(|rule| rule.upload_days.is_some())
    }

    pub fn aborts(&self, upload: &MultipartRow, now: Moment) -> bool {
        self.upload_expiry(upload)
            .is_some_and(|it| it.time_ms <= now.wall_ms)
    }

    fn upload_expiry(&self, upload: &MultipartRow) -> Option<Expiry> {
        let rules = self
            .rules
            .iter()
            .filter(|rule| upload.key_name.starts_with(prefix_of(rule)));
        let since_ms = upload.created_ms.cast_unsigned();
        earliest(
            rules.filter_map(|rule| Some((self.after_days(rule.upload_days?, since_ms), &rule.id))),
        )
    }

    fn expiry(&self, key: &str, row: &InodeRow, ancestors_ms: u64) -> Option<Expiry> {
        let since_ms = created_ms(row).max(ancestors_ms);
        let times = self
            .matching(key, row)
            .filter_map(|rule| Some((self.time_ms(rule.expiration?, since_ms), &rule.id)));
        earliest(times)
    }

    fn matching<'a>(
        &'a self,
        key: &'a str,
        row: &'a InodeRow,
    ) -> impl Iterator<Item = &'a LifecycleRule> {
        let is_complete_file = (namespace::kind(row) == InodeKind::File || row.is_delete_marker())
            && row.hsync_client == 0;
        let matches = move |filter: &LifecycleFilter| {
            key.starts_with(filter.prefix())
                && filter.larger_than.is_none_or(|size| row.size > size)
                && filter.smaller_than.is_none_or(|size| row.size < size)
                && filter.tags.iter().all(|tag| {
                    row.tags
                        .iter()
                        .any(|it| it.key == tag.key && it.value() == tag.value())
                })
        };
        self.rules
            .iter()
            .filter(move |rule| is_complete_file && rule.filter.as_ref().is_none_or(matches))
    }

    fn time_ms(&self, due: Due, since_ms: u64) -> u64 {
        due.date_ms
            .unwrap_or_else(|| self.after_days(due.days, since_ms))
    }

    /// Rounds up to midnight UTC, as S3 does. Shortened days have no midnight.
    fn after_days(&self, days: u32, since_ms: u64) -> u64 {
        let time_ms = since_ms.saturating_add(self.day_ms.saturating_mul(days.into()));
        match self.day_ms {
            DAY_MS => time_ms.div_ceil(DAY_MS).saturating_mul(DAY_MS),
            _ => time_ms,
        }
    }
}

pub fn actions_on_keys(rule: &LifecycleRule) -> impl Iterator<Item = Due> + use<> {
    [
        rule.expiration,
        rule.transition,
        rule.noncurrent_expiration,
        rule.noncurrent_transition,
    ]
    .into_iter()
    .flatten()
}

/// Returns the transitions of a rule.
pub fn transitions(rule: &LifecycleRule) -> impl Iterator<Item = Due> + use<> {
    rule.transition
        .into_iter()
        .chain(rule.noncurrent_transition)
}

/// Takes times with the ids of their rules.
fn earliest<'a>(times: impl Iterator<Item = (u64, &'a String)>) -> Option<Expiry> {
    times.min().map(|(time_ms, id)| Expiry {
        time_ms,
        rule_id: id.clone(),
    })
}

fn prefix_of(rule: &LifecycleRule) -> &str {
    rule.filter.as_ref().map_or("", |filter| filter.prefix())
}

/// Returns the start of a key's age. A modification time can postpone it, as after `touch`, but not advance it.
fn created_ms(row: &InodeRow) -> u64 {
    let modified_ms = match &row.object_version {
        Some(version) => version.time_ms,
        None => row.mtime_ns.min(row.ctime_ns) / 1_000_000,
    };
    modified_ms.max(row.birth_ms()).max(row.arrival_ms)
}
