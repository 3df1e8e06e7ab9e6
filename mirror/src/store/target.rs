//! A prefix of a store as the target of a mirror.

use std::time::Duration;

use async_trait::async_trait;
use clap::Args;
use futures::StreamExt;
use object_store::{Error, ObjectStore};
use ozone_client::proto::{MirrorPhase, MirrorRound, MirrorState};
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::settings::{Encryption, TypedSetting};
use ozone_common::units::parse_duration_with_unit;

use super::collect;
use super::connection::Store;
use super::format::Manifest;
use super::head::Head;
use super::sender::{Sender, plain_text_refusal};
use crate::bucket::Bucket;
use crate::error::Result;
use crate::source::Round;
use crate::target::{Target, id_of};

/// The options of a mirror to an S3 store.
#[derive(Debug, Clone, Copy, Args)]
pub struct StoreOptions {
    /// Allows encrypted files to reach an S3 store as plain text.
    #[arg(long)]
    decrypt: bool,
    /// Keeps earlier rounds in an S3 store for this time, such as 7d. The store remembers it.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
    pub(crate) keep_for: Option<Duration>,
}

pub(crate) struct StoreTarget {
    head: Head,
    decrypts: bool,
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
    Ok(StoreTarget { head, decrypts })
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

#[async_trait]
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

    async fn send(&mut self, round: &Round<'_>) -> Result<MirrorRound> {
        let head = &mut self.head;
        let mut packer = head.claim().await?;
        let mut tree = Sender::new(head, &mut packer, round, self.decrypts)
            .send()
            .await?;
        tree.stored_ms = Some(round.source.client.config().clock.wall_ms());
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
                collect::collect(head, tree, &mut packer, &round.meter).await?;
            }
            collect::sweep(head).await?;
        }
        head.manifest.unrecorded_from = None;
        head.write().await?;
        Ok(round.record())
    }
}
