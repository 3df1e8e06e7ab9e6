//! A bucket that receives the rounds of a mirror, or one copy (docs/adr/0057).

mod changes;
mod state;
mod writer;

use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use ozone_client::proto::{DirRef, MirrorPhase, MirrorRound, MirrorState};
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::om::{BucketInfo, Status, StorageTypeProto};
use ozone_client::wire::settings::{SettingKind, TypedSetting, Versioning};

use self::changes::Plan;
pub(crate) use self::state::Fence;
use self::writer::Writer;
use crate::bucket::{Bucket, hold_of, if_found};
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::source::{Entry, Round};
use crate::target::{Target, id_of};

/// The settings that a new target takes from its source.
const COPIED_SETTINGS: [SettingKind; 3] = [
    SettingKind::Encryption,
    SettingKind::PublicAccessBlock,
    SettingKind::Ownership,
];

/// The source, as its target knows it.
pub(crate) struct Origin {
    pub(crate) identity: String,
    pub(crate) name: String,
    /// The layout, owner and settings of a new bucket. Without a layout, any will do.
    pub(crate) template: BucketInfo,
}

impl Origin {
    pub(crate) async fn of(bucket: &Bucket) -> Result<Self> {
        Ok(Self {
            identity: bucket.identity().await?,
            name: bucket.to_string(),
            template: bucket.info().await?,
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
    keeps_versions: bool,
}

impl<'a> Receiver<'a> {
    /// Creates a missing bucket. Refuses one that is neither empty nor a target of `origin`.
    pub(crate) async fn inspect(bucket: &'a Bucket, origin: Origin) -> Result<Self> {
        let objects = bucket.client.objects();
        let info = match if_found(objects.info_bucket(&bucket.volume, &bucket.name).await)? {
            Some(info) => info,
            None => create(bucket, &origin.template).await?,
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
            keeps_versions: Versioning::find(&info.settings).is_some(),
            fence: Fence::new(bucket, info.mirror),
            origin,
        })
    }

    /// Fills the bucket, and makes it an ordinary one. Parents must precede their entries.
    pub(crate) async fn copy(
        mut self,
        round: MirrorRound,
        entries: BoxStream<'_, Result<Entry>>,
        meter: &Arc<Meter>,
    ) -> Result<()> {
        self.fill(round, entries, meter).await?;
        self.fence.set(None).await
    }

    /// Like [`copy`](Self::copy), but the bucket stays fenced.
    pub(crate) async fn fill(
        &mut self,
        round: MirrorRound,
        entries: BoxStream<'_, Result<Entry>>,
        meter: &Arc<Meter>,
    ) -> Result<()> {
        self.begin(round).await?;
        self.writer(meter).write(entries).await
    }

    /// Records that a copy has all of `round`, so that a further attempt does not need its snapshot.
    pub(crate) async fn record_copy(&mut self, round: MirrorRound) -> Result<()> {
        let state = self.origin.state(MirrorPhase::Complete, Some(round));
        self.fence.set(Some(state)).await
    }

    /// Begins or continues the round, and fences other processes off. Undoes the part of any other round.
    async fn begin(&mut self, round: MirrorRound) -> Result<()> {
        if self.fence.is_undecided() {
            return Err(MirrorError::Refused(format!(
                "{} may have changes that were never mirrored: repeat the interrupted `ozone mirror failback`",
                self.fence.bucket
            )));
        }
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
            Some(_) => self.fence.existing()?,
            None => MirrorState {
                pending: Some(round),
                ..self
                    .origin
                    .state(MirrorPhase::Receiving, self.complete().cloned())
            },
        };
        self.fence.set(Some(state)).await
    }

    fn writer(&self, meter: &Arc<Meter>) -> Writer {
        Writer::new(
            self.fence.bucket.client.clone(),
            self.root,
            self.fence.token(),
            meter.clone(),
        )
    }

    async fn stage(&mut self, round: &Round<'_>) -> Result<Plan> {
        let state = self.fence.existing()?;
        let writer = (!state.is_staged).then(|| self.writer(&round.meter));
        let plan = Plan::make(round, writer.as_ref(), !self.keeps_versions).await?;
        self.fence
            .set(Some(MirrorState {
                is_staged: true,
                ..state
            }))
            .await?;
        Ok(plan)
    }
}

#[async_trait]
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

    async fn send(&mut self, round: &Round<'_>) -> Result<MirrorRound> {
        self.begin(round.record()).await?;
        let entries = match round.base {
            Some(_) => self.stage(round).await?.entries(round),
            None => round.selected(|change| Some((change.new?, None))),
        };
        self.writer(&round.meter).write(entries).await?;
        let record = round.record();
        self.fence.finish(record.clone(), hold_of(&self.id)).await?;
        self.fence.bucket.prune(&self.id, &record).await?;
        Ok(record)
    }
}

async fn create(bucket: &Bucket, template: &BucketInfo) -> Result<BucketInfo> {
    Fence::probe(bucket).await?;
    let objects = bucket.client.objects();
    if if_found(objects.info_volume(&bucket.volume).await)?.is_none() {
        match objects
            .create_volume(&bucket.volume, template.owner.as_deref())
            .await
        {
            Err(error) if error.om_status() == Some(Status::VolumeAlreadyExists) => {}
            created => created?,
        }
    }
    let mut settings = template.settings.clone();
    settings.retain(|it| COPIED_SETTINGS.contains(&it.kind()));
    let info = BucketInfo {
        volume_name: bucket.volume.clone(),
        bucket_name: bucket.name.clone(),
        storage_type: StorageTypeProto::Disk.into(),
        bucket_layout: template.bucket_layout,
        owner: template.owner.clone(),
        metadata: template.metadata.clone(),
        settings,
        ..Default::default()
    };
    match objects.create_bucket_with(info).await {
        Ok(()) => bucket.info().await,
        // The request of a killed command may have been faster. An unfinished clone has the name too, but stays hidden.
        Err(error) if error.om_status() == Some(Status::BucketAlreadyExists) => {
            let found = if_found(objects.info_bucket(&bucket.volume, &bucket.name).await)?;
            Ok(found.ok_or(error)?)
        }
        Err(error) => Err(error.into()),
    }
}
