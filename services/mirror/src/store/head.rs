//! The object that holds the manifest. Each update fails if another process has made one since this one has read it.

use std::sync::Arc;

use bytes::Bytes;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use prost::Message;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::connection::Store;
use super::format::Manifest;
use super::packs::{self, Packer};
use crate::error::{MirrorError, Result};

const NAME: &str = "ozone-mirror";
/// Follows each update without a condition, so it can be older than [`NAME`]. It fences no writer, and only the operator reads it.
/// It follows checkpoints too: an older copy would lack the packs of a long round, and the epoch that keeps their numbers unique.
const COPY: &str = "ozone-mirror.copy";
/// The SHA-256 of the manifest follows, and then the manifest.
const MAGIC: &[u8] = b"ozone mirror, format 1\n";
/// Release 0.4.0 would restore a skipped file with wrong bytes, so it must refuse an archive that has one.
const MAGIC_WITH_SKIPS: &[u8] = b"ozone mirror, format 2\n";

pub(super) struct Head {
    pub(super) store: Arc<Store>,
    pub(super) manifest: Manifest,
    condition: PutMode,
}

fn if_match(e_tag: Option<String>) -> PutMode {
    PutMode::Update(UpdateVersion {
        e_tag,
        version: None,
    })
}

impl Head {
    /// The manifest is empty if the object and its copy are missing.
    pub(super) async fn read(store: Arc<Store>) -> Result<Self> {
        let found = match store.s3.get(&store.path(NAME)).await {
            Err(Error::NotFound { .. }) => return Self::missing(store).await,
            found => found.map_err(|it| store.failure(it))?,
        };
        let condition = if_match(found.meta.e_tag.clone());
        let bytes = found.bytes().await.map_err(|it| store.failure(it))?;
        let Some(rest) = bytes
            .strip_prefix(MAGIC)
            .or(bytes.strip_prefix(MAGIC_WITH_SKIPS))
        else {
            return Err(store.refusal(
                "has other data, or the mirror of a later release: name a new prefix, or upgrade",
            ));
        };
        match rest.split_at_checked(32) {
            Some((digest, body)) if *digest == Sha256::digest(body)[..] => Ok(Self {
                manifest: Manifest::decode(body)?,
                store,
                condition,
            }),
            _ => Err(store.refusal(format!("is damaged: {NAME} has a wrong checksum; put the original object or {COPY} in its place, or mirror to a new prefix"))),
        }
    }

    async fn missing(store: Arc<Store>) -> Result<Self> {
        let copy = store.s3.head(&store.path(COPY)).await;
        match copy {
            Err(Error::NotFound { .. }) => Ok(Self {
                store,
                manifest: Manifest::default(),
                condition: PutMode::Create,
            }),
            Err(error) => Err(store.failure(error)),
            Ok(_) => Err(store.refusal(format!(
                "is damaged: {NAME} is missing; stop the mirror, and copy the object {COPY} to that name"
            ))),
        }
    }

    pub(super) fn exists(&self) -> bool {
        self.condition != PutMode::Create
    }

    /// Fences other writers off, and deletes the packs that they have not recorded.
    pub(super) async fn claim(&mut self) -> Result<Packer> {
        self.manifest.epoch += 1;
        self.manifest.writer = Uuid::new_v4().to_string();
        let first = self.manifest.epoch << 32;
        let unrecorded = *self.manifest.unrecorded_from.get_or_insert(first)..first;
        if !self.try_write().await? {
            return Err(MirrorError::StaleClaim(Box::new(self.taken_over())));
        }
        if self.manifest.complete.is_none()
            && self
                .put(if_match(Some(format!("\"{:032}\"", 0))))
                .await?
                .is_some()
        {
            return Err(self.store.refusal(
                "ignores conditional writes, so two mirrors could destroy it: use another store",
            ));
        }
        if !unrecorded.is_empty() {
            let found = packs::list(&self.store, unrecorded).await?;
            packs::delete(&self.store, found.into_keys().collect()).await?;
        }
        Ok(Packer::new(self.store.clone(), first))
    }

    /// Waits until the packs are stored, and adds them to the manifest in memory.
    pub(super) async fn record(&mut self, packer: &mut Packer) -> Result<()> {
        let weight = packer.flush().await?;
        self.manifest.stored_bytes += weight;
        self.manifest.pack_bytes += weight;
        self.manifest.unrecorded_from = Some(packer.next_pack());
        Ok(())
    }

    pub(super) async fn write(&mut self) -> Result<()> {
        if !self.try_write().await? {
            return Err(self.taken_over());
        }
        let path = self.store.path(COPY);
        let copied = self.store.s3.put(&path, self.encode().into()).await;
        copied.map(drop).map_err(|it| self.store.failure(it))
    }

    fn taken_over(&self) -> MirrorError {
        self.store
            .refusal("has been taken over by another mirror: run only one at a time")
    }

    /// Returns false if another process has made an update.
    async fn try_write(&mut self) -> Result<bool> {
        if let Some(next) = self.put(self.condition.clone()).await? {
            self.condition = next;
            return Ok(true);
        }
        // A request that is repeated after a lost reply conflicts with itself.
        let current = Self::read(self.store.clone()).await?;
        if current.encode() != self.encode() {
            return Ok(false);
        }
        self.condition = current.condition;
        Ok(true)
    }

    /// Returns the condition for the next update, or `None` if this one does not hold.
    async fn put(&self, condition: PutMode) -> Result<Option<PutMode>> {
        match self
            .store
            .s3
            .put_opts(
                &self.store.path(NAME),
                self.encode().into(),
                condition.into(),
            )
            .await
        {
            Ok(put) => Ok(Some(if_match(put.e_tag))),
            Err(Error::Precondition { .. } | Error::AlreadyExists { .. }) => Ok(None),
            Err(error) => Err(self.store.failure(error)),
        }
    }

    fn encode(&self) -> Bytes {
        let body = self.manifest.encode_to_vec();
        let Manifest {
            earlier,
            complete,
            pending,
            ..
        } = &self.manifest;
        let mut trees = earlier.iter().chain(complete).chain(pending);
        let magic = match trees.any(|it| it.has_skips || it.is_broken) {
            true => MAGIC_WITH_SKIPS,
            false => MAGIC,
        };
        [magic, &Sha256::digest(&body)[..], &body[..]]
            .concat()
            .into()
    }
}
