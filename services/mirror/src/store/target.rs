//! A prefix of a store as the target of a mirror.

use std::collections::HashSet;
use std::time::Duration;

use futures::StreamExt;
use object_store::{Error, ObjectStore};
use ozone_client::proto::{MirrorPhase, MirrorRound, MirrorState};
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::settings::{Encryption, TypedSetting};
use ozone_common::report;
use ozone_macros::boxed_async;

use super::collect;
use super::connection::Store;
use super::format::{Manifest, Tree};
use super::head::Head;
use super::packs::Packer;
use super::resync::check_older;
use super::sender::{Sender, plain_text_refusal};
use super::survey::mark_losses;
use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::history;
use crate::protection::Protections;
use crate::resync::RoundOptions;
use crate::source::Round;
use crate::target::{Target, id_of};
use crate::verify::Findings;

/// The choices of how a target stores the rounds of a mirror.
#[derive(Debug, Clone, Copy)]
pub struct StoreOptions {
    /// Whether encrypted files may reach an S3 store as plain text.
    pub decrypt: bool,
    /// How long earlier rounds stay, if that is to change.
    pub keep_for: Option<Duration>,
}

pub(crate) struct StoreTarget {
    head: Head,
    decrypts: bool,
    /// The last reading of the source.
    protections: Protections,
    /// Whether the last two readings were equal.
    is_settled: bool,
    /// Those of a round until it [relaxes](Target::relax) them. Its snapshot, or the old copy of a skipped file, can have an
    /// object that the owner has deleted before lifting a restriction.
    strictest: Protections,
    /// Set if the next round is a repair: the damaged files.
    damaged: Option<HashSet<u64>>,
}

/// Refuses a prefix that is neither empty nor a mirror of `source`. Changes nothing.
pub(crate) async fn open(url: &str, source: &Bucket, options: StoreOptions) -> Result<StoreTarget> {
    let decrypts = options.decrypt;
    let (store, bucket, identity) = (
        Store::connect(url).await?,
        source.info().await?,
        source.identity().await?,
    );
    if !decrypts
        && (Encryption::find(&bucket.settings).is_some() || bucket.metadata.contains(&gdpr_flag()))
    {
        return Err(plain_text_refusal(source));
    }
    let mut head = Head::read(store.clone()).await?;
    if !head.exists() {
        if !is_empty(&store).await? {
            return Err(store.refusal("has other data: name a new prefix"));
        }
        head.manifest.mirror = id_of([&identity, &format!("{}/{}", store.endpoint, store.prefix)]);
        head.manifest.source = identity;
        head.manifest.keep_ms = history::default_keep_ms(&bucket);
    } else if head.manifest.source != identity {
        return Err(store.refusal(format!(
            "has other data, from {}: name a new prefix",
            source_name(&head.manifest)
        )));
    }
    head.manifest.bucket = bucket;
    if let Some(time) = options.keep_for {
        head.manifest.keep_ms = time.as_millis() as u64;
    }
    Ok(StoreTarget {
        protections: Protections::read(source).await?,
        is_settled: true,
        strictest: Protections::default(),
        head,
        decrypts,
        damaged: None,
    })
}

/// Describes the mirror in a store like one in a bucket, and returns its earlier rounds.
pub(crate) async fn state(url: &str) -> Result<(MirrorState, Vec<MirrorRound>)> {
    let head = Head::read(Store::connect(url).await?).await?;
    if !head.exists() {
        return Err(head
            .store
            .refusal("has no mirror: name the target of `ozone mirror run`"));
    }
    let manifest = head.manifest;
    let is_complete = manifest.complete.is_some() && manifest.pending.is_none();
    let state = MirrorState {
        phase: if is_complete {
            MirrorPhase::Complete
        } else {
            MirrorPhase::Receiving
        }
        .into(),
        source_name: source_name(&manifest),
        complete: manifest.complete.map(|it| it.round),
        ..Default::default()
    };
    let earlier = manifest.earlier.into_iter().map(|it| it.round);
    Ok((state, earlier.collect()))
}

fn source_name(Manifest { bucket, source, .. }: &Manifest) -> String {
    format!("/{}/{} ({source})", bucket.volume_name, bucket.bucket_name)
}

async fn is_empty(store: &Store) -> Result<bool> {
    let mut objects = store.s3.list(Some(&store.prefix));
    loop {
        match objects.next().await {
            None => return Ok(true),
            // The directory marker of the prefix itself.
            Some(Ok(object)) if object.location == store.prefix => {}
            Some(Ok(_) | Err(Error::InvalidPath { .. })) => return Ok(false),
            Some(Err(error)) => return Err(store.failure(error)),
        }
    }
}

impl StoreTarget {
    /// Returns the tree of the round. A resumed round leaves the search for losses to its successor, unless it meets one.
    async fn build(&mut self, round: &Round<'_>, packer: &mut Packer) -> Result<Tree> {
        let resumes = self
            .pending()
            .is_some_and(|it| it.source_id == round.record().source_id);
        if !resumes || self.damaged.is_some() {
            mark_losses(&mut self.head, packer, self.damaged.take(), &round.meter).await?;
        }
        match self.attempt(round, packer).await {
            Err(MirrorError::Damaged(_)) => {
                mark_losses(&mut self.head, packer, Some(HashSet::new()), &round.meter).await?;
                self.attempt(round, packer).await
            }
            outcome => outcome,
        }
    }

    async fn attempt(&mut self, round: &Round<'_>, packer: &mut Packer) -> Result<Tree> {
        let is_broken = self
            .head
            .manifest
            .complete
            .as_ref()
            .is_some_and(|it| it.is_broken);
        let whole = is_broken.then(|| round.whole());
        let sender = Sender::new(
            &mut self.head,
            packer,
            whole.as_ref().unwrap_or(round),
            self.decrypts,
            &self.strictest,
        );
        Box::pin(sender.send()).await
    }
}

#[boxed_async]
impl Target for StoreTarget {
    fn id(&self) -> String {
        self.head.manifest.mirror.clone()
    }

    fn complete(&self) -> Option<&MirrorRound> {
        self.head.manifest.complete.as_ref().map(|it| &it.round)
    }

    fn pending(&self) -> Option<&MirrorRound> {
        self.head.manifest.pending.as_ref().map(|it| &it.round)
    }

    fn keep_pending(&mut self) {
        report!(
            "ozone: the next round replaces a partial one in {}, whose snapshot the source has lost",
            self.head.store.url
        );
    }

    fn repair(&mut self, findings: &Findings) {
        self.damaged = Some(findings.damaged.clone());
    }

    async fn prepare(&mut self, source: &Bucket, next: &mut MirrorRound) -> Result<()> {
        let (now, manifest) = (Protections::read(source).await?, &self.head.manifest);
        let trees = manifest.complete.iter().chain(&manifest.pending);
        self.strictest = trees
            .filter_map(|it| it.protections.as_ref())
            .chain([&self.protections])
            .fold(now.clone(), Protections::restricted_by);
        (self.is_settled, self.protections) = (now == self.protections, now);
        // The cursor of a pending round belongs to its flags.
        if self
            .pending()
            .is_none_or(|it| it.source_id != next.source_id)
        {
            self.protections.mark(next, &source.waived);
            // The index has always had the lock in each row, and would keep outdated versions.
            next.has_locks = false;
            next.has_versions |= self.complete().is_some_and(|it| it.has_versions);
        }
        Ok(())
    }

    async fn relax(&mut self) -> Result<()> {
        if !self.is_settled || self.strictest == self.protections {
            return Ok(());
        }
        if let Some(tree) = &mut self.head.manifest.complete {
            tree.protections = Some(self.protections.clone());
        }
        self.head.write().await
    }

    fn is_resyncing(&self) -> bool {
        self.head
            .manifest
            .pending
            .as_ref()
            .is_some_and(|it| it.is_whole)
    }

    async fn resync(&mut self, round: &Round<'_>, options: RoundOptions) -> Result<MirrorRound> {
        let resumes = self
            .pending()
            .is_some_and(|it| it.source_id == round.record().source_id);
        if !resumes && !options.discards_changes {
            check_older(&self.head, round).await?;
        }
        if let Some(stored) = self
            .head
            .manifest
            .complete
            .as_ref()
            .and_then(|it| it.protections.as_ref())
        {
            stored.check_kept(
                &self.protections,
                true,
                &round.source.waived,
                &self.head.store.url,
            )?;
        }
        if let Some(last) = self.complete().filter(|_| self.head.manifest.keep_ms > 0) {
            report!(
                "ozone: the round {} keeps the earlier state for the time of --keep-for",
                last.snapshot
            );
        }
        self.send(round).await
    }

    async fn send(&mut self, round: &Round<'_>) -> Result<MirrorRound> {
        let mut packer = self.head.claim().await?;
        let mut tree = self.build(round, &mut packer).await?;
        let (head, mut record) = (&mut self.head, tree.round.clone());
        tree.protections = Some(self.strictest.clone());
        tree.stored_ms = Some(round.source.client.config().clock.wall_ms());
        // Before the manifest, so that no interruption leaves a complete round without its count.
        round
            .source
            .note_skipped(&head.manifest.mirror, &record)
            .await?;
        head.manifest.advance(tree.clone());
        let collects = collect::is_due(&head.manifest, &tree);
        if collects || head.manifest.sweepable().is_some() {
            head.write().await?;
            // Collections that keep failing must not pile snapshots up.
            round
                .source
                .prune(&head.manifest.mirror, &tree.round)
                .await?;
            if collects {
                let damaged = collect::collect(head, tree, &mut packer, &round.meter).await?;
                if !damaged.is_empty() {
                    // The round may have skipped the same files.
                    record.skipped = record.skipped.max(damaged.len() as u64);
                    mark_losses(head, &mut packer, Some(damaged), &round.meter).await?;
                    round
                        .source
                        .note_skipped(&head.manifest.mirror, &record)
                        .await?;
                }
            }
            collect::sweep(head).await?;
        }
        head.manifest.unrecorded_from = None;
        head.write().await?;
        Ok(record)
    }
}
