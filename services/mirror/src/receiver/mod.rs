//! A bucket that receives the rounds of a mirror, or one copy (docs/design/snapshots.md).

mod changes;
mod locks;
mod passes;
mod resync;
mod state;
mod versions;
mod writer;

use std::collections::HashSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use ozone_client::proto::{DirRef, MirrorPhase, MirrorRound, MirrorState};
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::om::{BucketInfo, Status, StorageTypeProto};
use ozone_client::wire::settings::{ObjectLock, TypedSetting, Versioning};
use ozone_common::report;
use ozone_macros::boxed_async;

use self::changes::Plan;
pub(crate) use self::passes::Removal;
pub(crate) use self::state::Fence;
use self::writer::{Torn, Writer};
use crate::bucket::{Bucket, hold_of, if_found};
use crate::compare;
use crate::error::{MirrorError, Result};
use crate::history;
use crate::meter::Meter;
use crate::protection::{self, Carrier, Protections};
use crate::resync::RoundOptions;
use crate::source::{Entry, Round};
use crate::target::{Target, id_of};
use crate::verify::Findings;

/// The source, as its target knows it.
pub(crate) struct Origin {
    pub(crate) identity: String,
    pub(crate) name: String,
    /// The layout and owner of a new bucket. Without a layout, any will do.
    pub(crate) template: BucketInfo,
    pub(crate) protections: Protections,
}

impl Origin {
    pub(crate) async fn of(bucket: &Bucket) -> Result<Self> {
        Ok(Self {
            identity: bucket.identity().await?,
            name: bucket.to_string(),
            template: bucket.info().await?,
            protections: Protections::read(bucket).await?,
        })
    }

    /// Returns the state of a target of this source.
    pub(crate) fn state(&self, phase: MirrorPhase, complete: Option<MirrorRound>) -> MirrorState {
        MirrorState {
            phase: phase.into(),
            source: self.identity.clone(),
            source_name: self.name.clone(),
            complete,
            ..Default::default()
        }
    }

    /// Returns why the bucket cannot receive from this source.
    fn objection(&self, bucket: &BucketInfo) -> Option<String> {
        let is_gdpr = |info: &BucketInfo| info.metadata.contains(&gdpr_flag());
        let reason = match &bucket.mirror {
            Some(state) if state.source != self.identity => {
                &format!("has other data, from {}", state.source_name)
            }
            Some(state)
                if matches!(state.phase(), MirrorPhase::FailedOver | MirrorPhase::Frozen) =>
            {
                return Some("has diverged by a failover: run `ozone mirror failback`".to_owned());
            }
            None if bucket.used_namespace() > 0 => "has other data",
            None if self
                .template
                .bucket_layout
                .is_some_and(|it| Some(it) != bucket.bucket_layout) =>
            {
                "has another layout than the source"
            }
            None if is_gdpr(&self.template) && !is_gdpr(bucket) => {
                "is no GDPR bucket, but the source is"
            }
            _ => return None,
        };
        Some(format!("{reason}: name a new bucket"))
    }
}

pub(crate) struct Receiver<'a> {
    pub(crate) fence: Fence<'a>,
    origin: Origin,
    id: String,
    root: DirRef,
    /// The source's object ids of the files that the next round repairs.
    damaged: HashSet<u64>,
    /// The part of `damaged` that only a verification can find.
    unmarked: HashSet<u64>,
    torn: Torn,
    /// In a failback, the number of files that the mirror had skipped before the failover.
    failback: Option<u64>,
    /// How long earlier rounds stay, if the operator changes that.
    chosen_keep_ms: Option<u64>,
    default_keep_ms: u64,
    pub(crate) carrier: Carrier,
}

impl<'a> Receiver<'a> {
    /// Creates a missing bucket. Refuses one that is neither empty nor a target of `origin`.
    pub(crate) async fn inspect(bucket: &'a Bucket, origin: Origin) -> Result<Self> {
        let objects = bucket.client.objects();
        let info = match if_found(objects.info_bucket(&bucket.volume, &bucket.name).await)? {
            Some(info) => info,
            None => create(bucket, &origin).await?,
        };
        let identity = bucket.identity().await?;
        let itself =
            (identity == origin.identity).then(|| "is the source: name another bucket".to_owned());
        if let Some(objection) = itself.or_else(|| origin.objection(&info)) {
            return Err(MirrorError::Refused(format!("{bucket} {objection}")));
        }
        Ok(Self {
            id: id_of([&identity, &origin.identity]),
            root: objects.bucket_dir(&bucket.volume, &bucket.name).await?,
            carrier: Carrier::new(origin.protections.clone()),
            damaged: HashSet::new(),
            unmarked: HashSet::new(),
            torn: Torn::default(),
            failback: None,
            chosen_keep_ms: None,
            default_keep_ms: history::default_keep_ms(&info),
            fence: Fence::new(bucket, info.mirror),
            origin,
        })
    }

    /// Changes how long earlier rounds stay. The target records that with the next round.
    pub(crate) fn keep_for(&mut self, time: Option<Duration>) {
        self.chosen_keep_ms = time.map(|it| it.as_millis() as u64);
    }

    /// Makes the rounds those of a failback. They skip no file, because the mirror would then overwrite it with the older one.
    /// They retry none of the files that the mirror has `skipped`, because this bucket has the newer ones.
    pub(crate) fn fail_back(&mut self, skipped: u64) {
        self.failback = Some(skipped);
    }

    /// Fills the bucket, and makes it an ordinary one unless a file is skipped. Parents must precede their entries.
    pub(crate) async fn copy(
        mut self,
        round: MirrorRound,
        entries: BoxStream<'_, Result<Entry>>,
        meter: &Arc<Meter>,
    ) -> Result<()> {
        if !self.fill(round, entries, meter).await? {
            return Ok(());
        }
        self.fence.set(None).await
    }

    /// Like [`copy`](Self::copy), but the bucket stays fenced. Returns whether all entries have arrived.
    pub(crate) async fn fill(
        &mut self,
        round: MirrorRound,
        entries: BoxStream<'_, Result<Entry>>,
        meter: &Arc<Meter>,
    ) -> Result<bool> {
        let has_old_copies = round.skipped > 0;
        self.begin(round).await?;
        self.write(entries, &[], meter).await?;
        if has_old_copies {
            report!(
                "ozone: warning: {} gets no grants of a policy or of prefix ACLs, because they could expose older copies of skipped files",
                self.fence.bucket
            );
        } else if meter.skipped() == 0 {
            self.relax().await?;
        }
        if meter.skipped() > 0 {
            report!(
                "ozone: {} has all other files, and is still read-only: repeat the command to try the skipped ones again, or open it with `ozone mirror failover --force`",
                self.fence.bucket
            );
        }
        Ok(meter.skipped() == 0)
    }

    /// Records that a copy has all of `round`, so that a further attempt does not need its snapshot.
    pub(crate) async fn record_copy(&mut self, round: MirrorRound) -> Result<()> {
        let state = self.origin.state(MirrorPhase::Complete, Some(round));
        self.fence.set(Some(state)).await
    }

    /// Begins or continues the round, and fences other processes off. Undoes the part of any other round.
    async fn begin(&mut self, round: MirrorRound) -> Result<()> {
        self.fence.check_decided()?;
        let is_other = self
            .pending()
            .is_some_and(|it| it.source_id != round.source_id);
        if is_other && self.complete().is_none() {
            return Err(MirrorError::Refused(format!(
                "{} has a part of another snapshot: name a new bucket, and delete this one after `ozone mirror failover --force`",
                self.fence.bucket
            )));
        }
        if is_other || self.fence.phase() == Some(MirrorPhase::RollingBack) {
            self.fence.roll_back().await?;
        }
        let state = match self.pending() {
            Some(begun) => MirrorState {
                pending: Some(MirrorRound {
                    has_locks: round.has_locks,
                    ..begun.clone()
                }),
                ..self.fence.existing()?
            },
            None => MirrorState {
                pending: Some(round),
                ..self
                    .origin
                    .state(MirrorPhase::Receiving, self.complete().cloned())
            },
        };
        let keep_ms = self.chosen_keep_ms;
        self.fence
            .set(Some(MirrorState { keep_ms, ..state }))
            .await?;
        if keep_ms.is_some() && self.fence.existing()?.keep_ms != keep_ms {
            report!(
                "ozone: warning: {} cannot remember --keep-for: repeat the option until the upgrade of its cluster is finalized",
                self.fence.bucket
            );
        }
        self.carrier.tighten(&mut self.fence).await
    }

    /// Writes the entries without the waived protections. A filesystem gets its locks last, because no rollback can undo them.
    async fn write(
        &self,
        entries: BoxStream<'_, Result<Entry>>,
        opened: &[Bytes],
        meter: &Arc<Meter>,
    ) -> Result<()> {
        let torn = self.torn.lock().len();
        let (writer, mut locked) = (
            self.writer(meter)
                .before(opened)
                .repairing(self.damaged.clone())
                .marking(self.unmarked.clone()),
            Vec::new(),
        );
        let entries = self.without_waived(entries).map_ok(|entry| {
            if !self.root.is_object_store() {
                locked.extend(locks::of(&entry.path, &entry.row));
            }
            entry
        });
        writer.write(entries.boxed()).await?;
        if self.torn.lock().len() > torn {
            return Ok(());
        }
        locks::send(&writer, locked).await
    }

    fn without_waived<'s>(
        &self,
        entries: BoxStream<'s, Result<Entry>>,
    ) -> BoxStream<'s, Result<Entry>> {
        let waived = self.fence.bucket.waived.clone();
        let entries = entries.try_filter_map(move |mut entry| {
            let travels = protection::strip(&mut entry.row, &waived);
            ready(Ok(travels.then_some(entry)))
        });
        entries.boxed()
    }

    fn writer(&self, meter: &Arc<Meter>) -> Writer {
        let torn = self.failback.is_none().then(|| self.torn.clone());
        Writer::new(&self.fence, self.root, meter.clone(), torn)
    }

    /// Returns the source's object ids of the entries that this bucket does not have as the base of the round has them.
    /// It does not find damaged copies.
    async fn stale(&self, round: &Round<'_>) -> Result<HashSet<u64>> {
        let (bucket, mut stale) = (self.fence.bucket, HashSet::new());
        let Some(base) = self
            .complete()
            .filter(|it| round.base.is_some() && (it.skipped > 0 || self.failback > Some(0)))
        else {
            return Ok(stale);
        };
        let source = Round::new(round.source, None, base.clone(), round.meter.clone());
        if bucket.has_snapshot(&base.snapshot, &base.own_id).await? {
            let target = Round::new(bucket, None, base.clone(), round.meter.clone());
            stale.extend(compare::outdated(&source, &target).await?);
        } else {
            // Any file may be a skipped one.
            let mut pages = source.changes();
            while let Some(page) = pages.try_next().await? {
                stale.extend(
                    page.into_iter()
                        .filter_map(|it| Some(it.new?.row?.object_id)),
                );
            }
        }
        // A file that has moved since the failover may find a skipped one under its new name, and must replace that.
        let mut pages = round.changes();
        while self.failback.is_some()
            && let Some(page) = pages.try_next().await?
        {
            let added = page.into_iter().filter(|it| it.old.is_none());
            stale.extend(added.filter_map(|it| Some(it.new?.row?.object_id)));
        }
        Ok(stale)
    }

    /// Sends the round, and records it.
    async fn deliver(&mut self, round: &Round<'_>) -> Result<MirrorRound> {
        let skipped = self.transfer(round).await? + self.failback.unwrap_or(0);

        let record = MirrorRound {
            skipped,
            ..round.record()
        };
        let (bucket, recorded) = (self.fence.bucket, self.fence.existing()?.keep_ms);
        let keep_ms = self
            .chosen_keep_ms
            .or(recorded)
            .unwrap_or(self.default_keep_ms);
        // The receiver of a failback becomes the source again, where no round would expire its history.
        let is_kept = self.failback.is_none() && keep_ms > 0;
        // The record of a partial round has no time.
        if let Some(previous) = self.complete().filter(|it| is_kept && it.created_ms > 0) {
            bucket.keep_round(previous).await?;
        }
        self.fence.finish(record.clone(), hold_of(&self.id)).await?;
        self.damaged.clear();
        self.unmarked.clear();
        bucket.prune(&self.id, &record).await?;
        if self.failback.is_none() {
            bucket.expire_rounds(&record, keep_ms).await?;
        }
        Ok(record)
    }

    /// Sends the entries, and returns the number of skipped files.
    ///
    /// A filesystem is patched in place. If the source loses the end of `image` after the target has committed its start, the
    /// target has neither version. It then returns to its snapshot, and gets the round again without `image`.
    async fn transfer(&mut self, round: &Round<'_>) -> Result<u64> {
        self.torn.lock().clear();
        // An interrupted repair has staged for its own findings. Suppose that the source has renamed the damaged `new` to
        // `report`: the old `report` still has its name, and a round without those findings would take it for `new`.
        if self.pending().is_some_and(|it| it.skipped > 0) {
            self.fence.roll_back().await?;
        }
        loop {
            let (torn, skipped) = (self.torn.lock().len(), round.meter.skipped());
            self.attempt(round).await?;
            if self.torn.lock().len() == torn {
                return Ok(round.meter.skipped() - skipped);
            }
            self.fence.roll_back().await?;
        }
    }

    async fn attempt(&mut self, round: &Round<'_>) -> Result<()> {
        self.begin(round.record()).await?;
        let (state, settings) = (
            self.fence.existing()?,
            self.fence.bucket.info().await?.settings,
        );
        let (writer, keeps_versions) = (
            self.writer(&round.meter),
            Versioning::find(&settings).is_some(),
        );
        if round.base.is_some() && state.carried.is_some() {
            if keeps_versions {
                let mut removals = versions::Removals::begin(round, &writer).await?;
                let writer = writer
                    .before(&removals.opened())
                    .repairing(self.damaged.clone());
                for pass in removals.passes.clone() {
                    removals.prepare(pass, &writer).await?;
                    let entries = versions::entries(round, pass);
                    writer.send(self.without_waived(entries)).await?;
                }
                writer.sweep().await?;
                return removals.finish(&writer).await;
            }
            if !state.is_staged && ObjectLock::find(&settings).is_some() {
                locks::release_changed(round, &writer).await?;
            }
        }
        if round.base.is_none() {
            let entries = round.selected(|change| Some((change.new?, None)));
            return self.write(entries, &[], &round.meter).await;
        }
        let mut plan = self.stage(round, !keeps_versions).await?;
        let opened = plan.opened();
        let (openings, markers) = (plan.take_openings(), plan.take_removed_markers());
        self.write(plan.entries(round), &opened, &round.meter)
            .await?;
        let writer = self.writer(&round.meter);
        if !markers.is_empty() {
            writer.stage(markers).await?;
            writer.sweep().await?;
        }
        writer.open(openings).await
    }

    async fn stage(&mut self, round: &Round<'_>, patches: bool) -> Result<Plan> {
        let mut state = self.fence.existing()?;
        let writer = (!state.is_staged).then(|| self.writer(&round.meter));
        if let Some(pending) = &mut state.pending {
            pending.skipped = self.damaged.len() as u64;
        }
        let plan = Plan::make(round, writer.as_ref(), patches).await?;
        self.fence
            .set(Some(MirrorState {
                is_staged: true,
                ..state
            }))
            .await?;
        Ok(plan)
    }
}

#[boxed_async]
impl Target for Receiver<'_> {
    fn id(&self) -> String {
        self.id.clone()
    }

    fn complete(&self) -> Option<&MirrorRound> {
        self.fence.complete()
    }

    fn pending(&self) -> Option<&MirrorRound> {
        self.fence.state.as_ref()?.pending.as_ref()
    }

    fn keep_pending(&mut self) {
        self.fence.keep_pending();
    }

    fn repair(&mut self, findings: &Findings) {
        self.damaged.clone_from(&findings.damaged);
    }

    async fn prepare(&mut self, source: &Bucket, next: &mut MirrorRound) -> Result<()> {
        self.carrier.prepare(source, next).await?;
        // An old source may have locks that were never mirrored. No round of its failback may then weaken one.
        next.has_locks &= self.failback.is_none() || self.complete().is_none_or(|it| it.has_locks);
        Ok(())
    }

    async fn relax(&mut self) -> Result<()> {
        self.carrier.relax(&mut self.fence).await
    }

    async fn send(&mut self, round: &Round<'_>) -> Result<MirrorRound> {
        if self.root.is_object_store() {
            let ids = versions::later_ids(round, &self.damaged).await?;
            self.damaged.extend(ids);
        }
        let stale = self.stale(round).await?;
        self.unmarked = &self.damaged - &stale;
        let mut round = round.with_stale(&stale | &self.damaged);
        if self.failback.is_none() {
            round.retry_stale().await?;
        }
        self.deliver(&round).await
    }

    fn is_resyncing(&self) -> bool {
        self.complete().is_some_and(|it| it.source_id.is_empty())
    }

    async fn resync(&mut self, round: &Round<'_>, options: RoundOptions) -> Result<MirrorRound> {
        let round = self.compare(round, options).await?;
        self.deliver(&round).await
    }
}

async fn create(bucket: &Bucket, origin: &Origin) -> Result<BucketInfo> {
    Fence::probe(bucket).await?;
    let (objects, template) = (bucket.client.objects(), &origin.template);
    let mut is_new_volume = if_found(objects.info_volume(&bucket.volume).await)?.is_none();
    if is_new_volume {
        match objects
            .create_volume(&bucket.volume, template.owner.as_deref())
            .await
        {
            Err(error) if error.om_status() == Some(Status::VolumeAlreadyExists) => {
                is_new_volume = false
            }
            created => created?,
        }
    }
    let info = BucketInfo {
        volume_name: bucket.volume.clone(),
        bucket_name: bucket.name.clone(),
        storage_type: StorageTypeProto::Disk.into(),
        bucket_layout: template.bucket_layout,
        owner: template.owner.clone(),
        metadata: template.metadata.clone(),
        ..Default::default()
    };
    match objects.create_bucket_with(info).await {
        Ok(()) => {
            if is_new_volume {
                origin.protections.limit_new_volume(bucket).await?;
            }
            bucket.info().await
        }
        // The request of a killed command may have been faster. An unfinished clone has the name too, but stays hidden.
        Err(error) if error.om_status() == Some(Status::BucketAlreadyExists) => {
            let found = if_found(objects.info_bucket(&bucket.volume, &bucket.name).await)?;
            Ok(found.ok_or(error)?)
        }
        Err(error) => Err(error.into()),
    }
}
