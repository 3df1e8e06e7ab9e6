//! Gives a fenced bucket the protections of its source.
//!
//! Suppose that the owner deletes `payroll`, and then lifts the public access block. The target still has `payroll`, so its
//! block must stay until a later snapshot has arrived. The carrier therefore relaxes a target only after a round, and only
//! to settings that it has read both before and after the snapshot of that round.

use ozone_client::ClientError;
use ozone_client::native_acl::AclEdit;
use ozone_client::objects::{AclTarget, KeyName};
use ozone_client::proto::{CarriedSettings, MirrorRound, MirrorState, PrefixAcl};
use ozone_client::wire::om::BucketLayoutProto;
use ozone_client::wire::om::ozone_obj::ObjectType;
use ozone_client::wire::settings::SettingKind;
use ozone_common::report;

use super::merge::{Merge, Step, digest};
use super::{Protection, Protections, SETTINGS, policy};
use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::receiver::Fence;

/// The protections that a target has refused, each with the reason.
type Refusals = Vec<(Protection, String)>;

pub(crate) struct Carrier {
    source: Protections,
    /// Whether the last two readings of the source were equal.
    is_settled: bool,
    /// In a failback, the digests of the grants that the source once got from this target.
    returning: Vec<u64>,
    /// The target is the old source, so its volume has always had this data.
    is_reversed: bool,
}

impl Carrier {
    pub(crate) fn new(source: Protections) -> Self {
        Self {
            source,
            is_settled: true,
            returning: Vec::new(),
            is_reversed: false,
        }
    }

    /// Makes a failback drop the grants that either bucket has revoked. `standby` is the state of the old target.
    pub(crate) fn reverse(&mut self, standby: &MirrorState) {
        self.is_reversed = true;
        self.returning = standby.carried.clone().unwrap_or_default().grants;
    }

    /// Prevents the next [`relax`](Self::relax), because the settings of the source belong to a later round than the data.
    pub(crate) fn keep_restrictions(&mut self) {
        self.is_settled = false;
    }

    /// Reads the source again after the snapshot of `round`, and decides whether that carries versions and locks.
    pub(crate) async fn prepare(&mut self, source: &Bucket, round: &mut MirrorRound) -> Result<()> {
        let now = Protections::read(source).await?;
        now.mark(round, &source.waived);
        (self.is_settled, self.source) = (now == self.source, now);
        Ok(())
    }

    /// Must precede a resynchronisation: a restored source may have lost a restriction, or got a revoked grant back.
    pub(crate) async fn check_as_strict(
        &self,
        bucket: &Bucket,
        carried: &CarriedSettings,
        had_grants: bool,
    ) -> Result<()> {
        let target = Protections::read(bucket).await?;
        let merge = Merge {
            source: &self.source,
            target: &target,
            carried,
            waived: &bucket.waived,
            step: Step::Relax,
        };
        target.check_kept(&merge.decide().0, had_grants, &bucket.waived, bucket)
    }

    /// Must precede the data of a round. Sets all restrictions that the target can hold, and then refuses for the others.
    pub(crate) async fn tighten(&self, fence: &mut Fence<'_>) -> Result<()> {
        let (bucket, mut refusals) = (fence.bucket, self.carry(fence, Step::Tighten).await?);
        if fence
            .existing()?
            .carried
            .is_some_and(|it| it.has_own_retention)
            && self.source.setting(SettingKind::ObjectLock).is_none()
            && !bucket.waived.contains(&Protection::Locks)
            && bucket.info().await?.bucket_layout() != BucketLayoutProto::ObjectStore
        {
            let reason = "its default retention cannot cover files that change at the source";
            refusals.push((Protection::Locks, reason.to_owned()));
        }
        refuse_any(bucket, &refusals)
    }

    /// May follow a round that has skipped no file, and whose snapshot is newer than the first reading.
    pub(crate) async fn relax(&self, fence: &mut Fence<'_>) -> Result<()> {
        if self.is_settled {
            for (name, reason) in self.carry(fence, Step::Relax).await? {
                report!(
                    "ozone: warning: {} differs from its source in the {name}: {reason}",
                    fence.bucket
                );
            }
        }
        Ok(())
    }

    /// Like [`relax`](Self::relax), but refuses a target that then differs from its source.
    pub(crate) async fn relax_fully(&self, fence: &mut Fence<'_>) -> Result<()> {
        let refusals = self.carry(fence, Step::Relax).await?;
        refuse_any(fence.bucket, &refusals)
    }

    async fn carry(&self, fence: &mut Fence<'_>, step: Step) -> Result<Refusals> {
        let (bucket, recorded) = (fence.bucket, fence.existing()?.carried);
        if recorded.is_none() {
            // An older layout has written the state. If the OMs still have it, they get no session.
            bucket.client.session().await?;
        }
        let (target, mut source) = (Protections::read(bucket).await?, self.source.clone());
        source
            .grants
            .retain(|it| target.grants.contains(it) || !self.returning.contains(&digest(it)));
        // Without one prefix, a shorter one could grant more.
        let is_revoked =
            |it: &PrefixAcl| !target.prefixes.contains(it) && self.returning.contains(&digest(it));
        if source.prefixes.iter().any(is_revoked) {
            source.prefixes.clone_from(&target.prefixes);
        }
        let (waived, mut refusals) = (&bucket.waived, Refusals::new());
        if (source.enforces_acls, target.enforces_acls) == (Some(true), Some(false)) {
            let reason =
                "every user of its cluster could read it: set ozone.acl.enabled to true there";
            refusals.push((Protection::Policy, reason.to_owned()));
        }
        if !self.is_reversed
            && !waived.contains(&Protection::Volume)
            && let Some((own, original)) = target.volume.as_ref().zip(source.volume.as_ref())
            && let Some(reason) = own.excess(original, &bucket.client.caller().user)
        {
            refusals.push((Protection::Volume, reason));
        }
        let mut carried = recorded.clone().unwrap_or_default();
        carried.grants.extend(
            target
                .grants
                .iter()
                .map(digest)
                .filter(|it| self.returning.contains(it)),
        );
        // A grant without a record could never be revoked.
        let allowed = if recorded.is_some() {
            step
        } else {
            Step::Tighten
        };
        let (wanted, record) = Merge {
            source: &source,
            target: &target,
            carried: &carried,
            waived,
            step: allowed,
        }
        .decide();
        if !waived.contains(&Protection::Policy)
            && step == Step::Relax
            && (&wanted.grants, &wanted.prefixes) != (&source.grants, &source.prefixes)
        {
            let reason = "it has grants of its own, or cannot record those of the source; compare the policies and prefix ACLs";
            refusals.push((Protection::Policy, reason.to_owned()));
        }
        // The record comes first, so that no interruption makes an item look like the target's own.
        save(fence, covering(&target, &carried, &record)).await?;
        let failed = store(bucket, &target, &wanted, &record).await?;
        if failed.is_empty() {
            save(fence, record).await?;
        }
        refusals.extend(failed);
        Ok(refusals)
    }
}

fn refuse_any(bucket: &Bucket, refusals: &Refusals) -> Result<()> {
    if refusals.is_empty() {
        return Ok(());
    }
    let (names, reasons): (Vec<_>, Vec<_>) = refusals
        .iter()
        .map(|(name, reason)| (name.to_string(), format!("{name} ({reason})")))
        .unzip();
    Err(MirrorError::Refused(format!(
        "{bucket} cannot hold these protections: {}. Remove the cause, or go without them with --waive {}",
        reasons.join(", "),
        names.join(",")
    )))
}

/// Returns `new` with the digests of `old` whose items the target still has.
fn covering(target: &Protections, old: &CarriedSettings, new: &CarriedSettings) -> CarriedSettings {
    let statements = target.denials.iter().chain(&target.grants).map(digest);
    let others = target
        .settings
        .iter()
        .map(digest)
        .chain(target.prefixes.iter().map(digest));
    let mut both = new.clone();
    for item in statements.chain(others) {
        for (old, list) in [
            (&old.restrictions, &mut both.restrictions),
            (&old.grants, &mut both.grants),
        ] {
            if old.contains(&item) && !list.contains(&item) {
                list.push(item);
            }
        }
    }
    both
}

async fn save(fence: &mut Fence<'_>, record: CarriedSettings) -> Result<()> {
    let state = fence.existing()?;
    if state.carried.as_ref().is_none_or(|it| *it == record) {
        return Ok(());
    }
    fence
        .set(Some(MirrorState {
            carried: Some(record),
            ..state
        }))
        .await
}

/// Changes the items that differ.
async fn store(
    bucket: &Bucket,
    old: &Protections,
    new: &Protections,
    record: &CarriedSettings,
) -> Result<Refusals> {
    let mut outcomes = Vec::new();
    for (kind, name) in SETTINGS {
        if old.setting(kind) != new.setting(kind) {
            let (objects, value) = (bucket.client.objects(), new.setting(kind).cloned());
            outcomes.push((
                name,
                objects
                    .change_bucket_setting(&bucket.volume, &bucket.name, kind, value)
                    .await,
            ));
        }
    }
    if (&old.denials, &old.grants) != (&new.denials, &new.grants) {
        let mut outcome = store_policy(bucket, &new.denials, &new.grants).await;
        if outcome.is_err() && new.grants.iter().all(|it| old.grants.contains(it)) {
            // A public access block refuses a policy for its public grants, even for old ones. They must not keep a Deny out.
            let mut own = new.grants.clone();
            own.retain(|it| !record.grants.contains(&digest(it)));
            outcome = store_policy(bucket, &new.denials, &own).await;
        }
        outcomes.push((Protection::Policy, outcome));
    }
    outcomes.push((
        Protection::Policy,
        store_prefixes(bucket, &old.prefixes, &new.prefixes).await,
    ));
    let mut refusals = Refusals::new();
    for (name, outcome) in outcomes {
        match outcome {
            Err(error) if error.is_refusal() => refusals.push((name, error.to_string())),
            outcome => outcome?,
        }
    }
    Ok(refusals)
}

async fn store_policy(
    bucket: &Bucket,
    denials: &[String],
    grants: &[String],
) -> ozone_client::Result<()> {
    let document =
        policy::join(denials, grants, &bucket.name).map_err(|error| ClientError::Input {
            reason: format!("a statement of the policy is damaged: {error}"),
        })?;
    bucket
        .client
        .objects()
        .set_bucket_policy(&bucket.volume, &bucket.name, &document)
        .await
}

/// No prefix is ever in force without the longer ones that override it.
async fn store_prefixes(
    bucket: &Bucket,
    old: &[PrefixAcl],
    new: &[PrefixAcl],
) -> ozone_client::Result<()> {
    for item in old {
        if !new.contains(item)
            && edit_prefix(bucket, &item.prefix, AclEdit::Set(&[]))
                .await
                .is_err()
        {
            // A bucket whose ACLs are disabled accepts only this edit.
            for entry in &item.acls {
                edit_prefix(bucket, &item.prefix, AclEdit::Remove(entry)).await?;
            }
        }
    }
    for item in new.iter().rev() {
        if !old.contains(item) {
            edit_prefix(bucket, &item.prefix, AclEdit::Set(&item.acls)).await?;
        }
    }
    Ok(())
}

async fn edit_prefix(bucket: &Bucket, key: &str, edit: AclEdit<'_>) -> ozone_client::Result<bool> {
    let name = KeyName {
        volume: &bucket.volume,
        bucket: &bucket.name,
        key,
    };
    bucket
        .client
        .objects()
        .edit_acl(
            AclTarget {
                kind: ObjectType::Prefix,
                name,
            },
            edit,
        )
        .await
}
