//! The settings that protect a bucket, and their way to a target (docs/design/snapshots.md).

mod carrier;
mod merge;
mod minio;
mod policy;
mod volume;

use std::collections::BTreeSet;
use std::fmt;

use clap::ValueEnum;
use ozone_client::proto::{CarriedSettings, InodeRow, MirrorRound, MirrorState, PrefixAcl};
use ozone_client::wire::om::GetBucketPolicyResponse;
use ozone_client::wire::settings::{BucketSetting, SettingKind};
use prost::Message;

pub(crate) use self::carrier::Carrier;
use self::merge::digest;
use self::minio::translate_minio_policy;
pub use self::minio::{lost_minio_rights, sorted_policy, translate_minio_user_policy};
use self::volume::VolumeAccess;
use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};

/// A protection that the operator can waive, so that it does not travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Protection {
    /// The bucket policy and the prefix ACLs.
    Policy,
    /// The public access block.
    PublicAccessBlock,
    /// The object ownership.
    Ownership,
    /// The encryption keys of the bucket and of its files.
    Encryption,
    /// Versioning, noncurrent versions and delete markers.
    Versions,
    /// Object lock, retentions and legal holds.
    Locks,
    /// The check that the target's volume allows no additional users, and that the target's volume and bucket have no
    /// other owners.
    Volume,
    /// For imports: the lifecycle rules.
    Lifecycle,
    /// For imports: the CORS rules.
    Cors,
    /// For imports: the settings that have no equivalent here, such as notifications, quotas and the ACLs of objects.
    Settings,
    /// For imports: the unfinished multipart uploads.
    Uploads,
    /// For imports: the objects that are reported as skipped.
    Objects,
    /// For imports: the keys and versions that MinIO does not list.
    HiddenKeys,
    /// For imports: the checksums, and the comparison of content with them or with ETags.
    Digests,
}

/// Object lock follows versioning, which it needs.
const SETTINGS: [(SettingKind, Protection); 5] = [
    (
        SettingKind::PublicAccessBlock,
        Protection::PublicAccessBlock,
    ),
    (SettingKind::Ownership, Protection::Ownership),
    (SettingKind::Encryption, Protection::Encryption),
    (SettingKind::Versioning, Protection::Versions),
    (SettingKind::ObjectLock, Protection::Locks),
];

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// The protections of one bucket. Stores keep this message, so its field numbers must not change.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Protections {
    #[prost(message, repeated, tag = "1")]
    settings: Vec<BucketSetting>,
    /// The statements of the policy, in JSON and without the bucket's name.
    #[prost(string, repeated, tag = "2")]
    denials: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    grants: Vec<String>,
    /// Sorted, so a prefix precedes the longer ones that override it.
    #[prost(message, repeated, tag = "4")]
    prefixes: Vec<PrefixAcl>,
    /// Whether the cluster checks the rights of signed requests, if that is known.
    #[prost(bool, optional, tag = "5")]
    enforces_acls: Option<bool>,
    /// `None` unless the cluster checks rights.
    #[prost(message, optional, tag = "6")]
    volume: Option<VolumeAccess>,
}

impl Protections {
    /// Returns those of a bucket without a policy.
    pub(crate) fn of_settings(mut settings: Vec<BucketSetting>) -> Self {
        settings.retain(|it| SETTINGS.iter().any(|(kind, _)| it.kind() == *kind));
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Takes the policy of another store, or returns why it cannot travel.
    pub(crate) fn add_foreign_policy(
        &mut self,
        document: &str,
        is_minio: bool,
    ) -> Result<(), String> {
        let mut parsed = serde_json::from_str(document).map_err(|it| it.to_string())?;
        if is_minio {
            translate_minio_policy(&mut parsed)?;
        }
        let document = &sorted_policy(&parsed).to_string();
        (self.denials, self.grants) = policy::split(document).map_err(|it| it.to_string())?;
        match self
            .denials
            .iter()
            .chain(&self.grants)
            .all(|it| policy::is_for_everyone(it))
        {
            true => Ok(()),
            false => Err("it names users, whose names may belong to others here".to_owned()),
        }
    }

    pub(crate) async fn read(bucket: &Bucket) -> Result<Self> {
        let settings = bucket.info().await?.settings;
        if bucket.waived.contains(&Protection::Policy) {
            return Ok(Self::of_settings(settings));
        }
        let objects = bucket.client.objects();
        let rules = objects.bucket_policy(&bucket.volume, &bucket.name).await?;
        let mut found = Self::with_rules(bucket, settings, rules)?;
        if found.enforces_acls == Some(true) {
            found.volume = Some(VolumeAccess::read(bucket).await?);
        }
        Ok(found)
    }

    /// Returns the protections and the state that a target had when it completed the round `snapshot`, before that round
    /// relaxed it. Returns `None` if its OMs are of release 0.6.0.
    pub(crate) async fn of_round(
        target: &Bucket,
        snapshot: &str,
    ) -> Result<Option<(Self, MirrorState)>> {
        let objects = target.client.objects();
        let mut rules = objects.policy_of_snapshot(target.name(), snapshot).await?;
        let Some(info) = rules.bucket_of_snapshot.take() else {
            return Ok(None);
        };
        let found = match target.waived.contains(&Protection::Policy) {
            true => Self::of_settings(info.settings),
            false => Self::with_rules(target, info.settings, rules)?,
        };
        Ok(Some((found, *info.mirror.unwrap_or_default())))
    }

    fn with_rules(
        bucket: &Bucket,
        settings: Vec<BucketSetting>,
        rules: GetBucketPolicyResponse,
    ) -> Result<Self> {
        let mut found = Self::of_settings(settings);
        (found.denials, found.grants) = policy::split(rules.document()).map_err(|error| {
            MirrorError::Refused(format!(
                "cannot read the policy of {bucket}: {error}. Set it again, or add --waive policy"
            ))
        })?;
        (found.prefixes, found.enforces_acls) = (rules.prefix_acls, rules.enforces_acls);
        found.prefixes.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        // Each cluster resolves the names itself.
        for entry in found.prefixes.iter_mut().flat_map(|it| &mut it.acls) {
            entry.id = entry.id.filter(|_| entry.name.is_empty());
        }
        Ok(found)
    }

    /// Decides whether `round` carries versions and locks.
    pub(crate) fn mark(&self, round: &mut MirrorRound, waived: &[Protection]) {
        let travels =
            |kind, protection| self.setting(kind).is_some() && !waived.contains(&protection);
        round.has_versions = travels(SettingKind::Versioning, Protection::Versions);
        round.has_locks = travels(SettingKind::ObjectLock, Protection::Locks);
    }

    /// Returns protections that are as strict as these and as `earlier`.
    pub(crate) fn restricted_by(self, earlier: &Self) -> Self {
        merge::strictest(self, earlier)
    }

    /// Adds the settings and Denys that a target had `then` and that no mirror had `carried` there. The grants stay.
    pub(crate) fn with_own_restrictions_of(
        self,
        mut then: Self,
        carried: &CarriedSettings,
    ) -> Self {
        then.settings
            .retain(|it| !carried.restrictions.contains(&digest(it)));
        then.denials
            .retain(|it| !carried.restrictions.contains(&digest(it)));
        (then.grants, then.prefixes) = (self.grants.clone(), self.prefixes.clone());
        self.restricted_by(&then)
    }

    /// Whether each setting and Deny that a mirror has `carried` is unchanged.
    pub(crate) fn has_restrictions_of(&self, carried: &CarriedSettings) -> bool {
        let settings = self.settings.iter().map(digest);
        let own = BTreeSet::from_iter(settings.chain(self.denials.iter().map(digest)));
        carried.restrictions.iter().all(|it| own.contains(it))
    }

    /// Whether the grants and prefix ACLs are exactly those that a mirror has `carried`.
    pub(crate) fn has_same_grants(&self, carried: &CarriedSettings) -> bool {
        let statements = self.grants.iter().map(digest);
        let own = BTreeSet::from_iter(statements.chain(self.prefixes.iter().map(digest)));
        own == BTreeSet::from_iter(carried.grants.iter().copied())
    }

    /// Refuses to replace these protections of `target` by weaker ones.
    pub(crate) fn check_kept(
        &self,
        wanted: &Self,
        had_grants: bool,
        waived: &[Protection],
        target: impl fmt::Display,
    ) -> Result<()> {
        let mut weakened = merge::weakened(self, wanted, had_grants);
        weakened.retain(|it| !waived.contains(it));
        if weakened.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(weakened.iter().map(ToString::to_string)).join(",");
        Err(MirrorError::Refused(format!(
            "{target} has stricter settings than its source, which may have lost them: {names}. Set them at the source again, or run one round with --waive {names}"
        )))
    }

    /// Closes the volume that the mirror has created for `target`, if it admits more users than that of this source.
    pub(crate) async fn limit_new_volume(&self, target: &Bucket) -> Result<()> {
        if let Some(source) = &self.volume
            && let Some(own) = Self::read(target).await?.volume
        {
            own.limit(source, target).await?;
        }
        Ok(())
    }

    fn setting(&self, kind: SettingKind) -> Option<&BucketSetting> {
        self.settings.iter().find(|it| it.kind() == kind)
    }
}

/// Whether a policy has an Allow, or cannot be read.
pub(crate) fn has_grants(document: &str) -> bool {
    !policy::split(document).is_ok_and(|(_, grants)| grants.is_empty())
}

/// Removes the waived protections from the row of a file. Returns whether the file still travels.
pub(crate) fn strip(row: &mut InodeRow, waived: &[Protection]) -> bool {
    row.lock.take_if(|_| waived.contains(&Protection::Locks));
    row.encryption
        .take_if(|_| waived.contains(&Protection::Encryption));
    let version = row
        .object_version
        .take_if(|_| waived.contains(&Protection::Versions));
    version.is_none_or(|it| it.key.is_empty())
}
