//! A bucket at either end of a mirror, and the snapshots that the mirror holds there.

use std::fmt;

use ozone_client::Client;
use ozone_client::objects::{BucketName, NewSnapshot, Page};
use ozone_client::proto::MirrorRound;
use ozone_client::wire::om::{BucketInfo, SnapshotInfo};
use uuid::Uuid;

use crate::error::Result;
use crate::protection::Protection;

/// A bucket, which need not exist, with a client of its cluster.
#[derive(Debug, Clone)]
pub struct Bucket {
    /// The connection to the cluster.
    pub client: Client,
    /// The name of the volume.
    pub volume: String,
    /// The name of the bucket.
    pub name: String,
    /// The protections that the command neither takes from this bucket nor gives to it.
    pub waived: Vec<Protection>,
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let om = self.client.config().om.first().map_or("", String::as_str);
        write!(f, "o3://{om}/{}/{}", self.volume, self.name)
    }
}

impl Bucket {
    pub(crate) fn name(&self) -> BucketName<'_> {
        BucketName {
            volume: &self.volume,
            bucket: &self.name,
        }
    }

    /// Replaces a link with the bucket at its end.
    pub async fn resolved(self) -> Result<Self> {
        match if_found(
            self.client
                .objects()
                .resolve_bucket(&self.volume, &self.name)
                .await,
        )? {
            Some((volume, name)) => Ok(Self {
                volume,
                name,
                ..self
            }),
            None => Ok(self),
        }
    }

    pub(crate) async fn info(&self) -> Result<BucketInfo> {
        Ok(self
            .client
            .objects()
            .bucket_properties(&self.volume, &self.name)
            .await?)
    }

    /// Returns a text that no other bucket has, not even a later one of the same name.
    pub(crate) async fn identity(&self) -> Result<String> {
        let id = self.info().await?.object_id();
        Ok(format!(
            "{}/{id}",
            self.client.cluster_id().unwrap_or_default()
        ))
    }

    /// Whether the snapshot `name` exists and has the UUID `id`.
    pub(crate) async fn has_snapshot(&self, name: &str, id: &str) -> Result<bool> {
        let found = if_found(self.client.objects().info_snapshot(self.name(), name).await)?;
        Ok(found.is_some_and(|it| round_of(&it).source_id == id))
    }

    /// Takes and holds the snapshot of the round after `base`.
    pub(crate) async fn take_snapshot(
        &self,
        mirror: &str,
        base: Option<&MirrorRound>,
    ) -> Result<MirrorRound> {
        let number = base.map_or(0, number_of).saturating_add(1);
        let name = snapshot_name(mirror, number);
        let new = NewSnapshot {
            name: &name,
            no_flush: false,
        };
        Ok(round_of(
            &self
                .client
                .objects()
                .create_held_snapshot(self.name(), new, &hold_of(mirror))
                .await?,
        ))
    }

    /// Takes a snapshot that follows `other` and all held ones, so that the end of its round prunes them.
    pub(crate) async fn take_last_snapshot(
        &self,
        mirror: &str,
        other: Option<MirrorRound>,
    ) -> Result<MirrorRound> {
        let held = self.held_rounds(mirror).await?;
        let last = held.into_iter().chain(other).max_by_key(number_of);
        self.take_snapshot(mirror, last.as_ref()).await
    }

    /// Returns the rounds whose snapshots the mirror holds.
    pub(crate) async fn held_rounds(&self, mirror: &str) -> Result<Vec<MirrorRound>> {
        self.rounds_with_hold(format!("mirror-{mirror}-"), &hold_of(mirror))
            .await
    }

    /// Returns the rounds whose snapshots begin with `prefix` and have the hold.
    pub(crate) async fn rounds_with_hold(
        &self,
        prefix: String,
        hold: &str,
    ) -> Result<Vec<MirrorRound>> {
        let mut page = Page {
            prefix,
            ..Page::default()
        };
        let mut rounds = Vec::new();
        loop {
            let found = self
                .client
                .objects()
                .list_snapshots(self.name(), &page)
                .await?;
            let Some(last) = found.last() else {
                return Ok(rounds);
            };
            last.name().clone_into(&mut page.start);
            let held = found
                .iter()
                .filter(|snapshot| snapshot.holds.iter().any(|it| it.name == hold));
            rounds.extend(held.map(round_of));
        }
    }

    /// Shows the doctor of this cluster how many files of the round a store lacks. The count ends with the snapshot.
    pub(crate) async fn note_skipped(&self, mirror: &str, round: &MirrorRound) -> Result<()> {
        if round.skipped > 0 {
            self.client
                .objects()
                .note_skipped_files(
                    self.name(),
                    &round.snapshot,
                    &hold_of(mirror),
                    round.skipped,
                )
                .await?;
        }
        Ok(())
    }

    /// Discards the snapshots that `complete` has made needless. Later ones may belong to another process.
    pub(crate) async fn prune(&self, mirror: &str, complete: &MirrorRound) -> Result<()> {
        for round in self.held_rounds(mirror).await? {
            if round.snapshot != complete.snapshot && number_of(&round) <= number_of(complete) {
                self.discard(&round, &hold_of(mirror)).await?;
            }
        }
        Ok(())
    }

    /// Ends a hold, and deletes the snapshot unless it has another.
    pub(crate) async fn discard(&self, round: &MirrorRound, hold: &str) -> Result<()> {
        if_found(
            self.client
                .objects()
                .discard_snapshot(self.name(), &round.snapshot, hold)
                .await,
        )
        .map(drop)
    }
}

pub(crate) fn if_found<T>(outcome: ozone_client::Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.is_not_found() => Ok(None),
        outcome => Ok(Some(outcome?)),
    }
}

pub(crate) fn hold_of(mirror: &str) -> String {
    format!("mirror:{mirror}")
}

pub(crate) fn snapshot_name(mirror: &str, number: u64) -> String {
    format!(
        "mirror-{mirror}-{number}-{:08x}",
        Uuid::new_v4().as_fields().0
    )
}

/// Rounds count from 1.
pub(crate) fn number_of(round: &MirrorRound) -> u64 {
    round
        .snapshot
        .split('-')
        .nth(2)
        .and_then(|it| it.parse().ok())
        .unwrap_or(0)
}

fn round_of(snapshot: &SnapshotInfo) -> MirrorRound {
    let id = snapshot.snapshot_id.unwrap_or_default();
    let id = Uuid::from_u64_pair(
        id.most_sig_bits.cast_unsigned(),
        id.least_sig_bits.cast_unsigned(),
    );
    MirrorRound {
        snapshot: snapshot.name().to_owned(),
        source_id: id.to_string(),
        created_ms: snapshot.creation_time(),
        ..Default::default()
    }
}
