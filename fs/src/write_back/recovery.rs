//! Recovered files: they hold the data that a mount could not commit to its own file after an eviction.
//!
//! The data of `out/report` goes to `out/.report.recovered-N`, at its original offsets. Only the owner may read that file. Its
//! name is hidden, so that no job takes it for a result. If `out` is gone, the nearest directory above it gets the file.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::model::Redundancy;
use ozone_client::{ClientError, FileWriter};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::table::{InodeTable, MAX_DEPTH};
use crate::cache::leases::Leases;
use crate::cache::write_buffer::dirty_map::Piece;
use crate::counts;
use crate::errno::{FsError, Result};
use crate::kernel::Stale;
use crate::kernel::invalidator::Invalidator;
use crate::session::sessions::Sessions;
use crate::session::timeouts::Timeouts;
use crate::wire::{self, DirRef, InodeKind};
use crate::write_back_queue::upload::store;

/// Pacing of the attempts while the cluster is unavailable.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// So many bytes of the original name leave room for the rest of the new one.
const KEPT_NAME_BYTES: usize = 200;
/// The errors of a create in a directory that no longer exists.
const GONE: [Errno; 3] = [Errno::ENOENT, Errno::ESTALE, Errno::ENOTDIR];
/// Maximum number of extents in one commit.
const COMMIT_EXTENTS: usize = 4096;

/// Writes recovered files.
pub(crate) struct Recovery {
    pub(crate) leases: Arc<Leases>,
    pub(crate) inodes: Arc<InodeTable>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) timeouts: Arc<Timeouts>,
    pub(crate) invalidator: Arc<Invalidator>,
    pub(crate) clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Recovery {
    /// Stores data of `file` in blocks of the current session. The writer must last until the extents are committed.
    pub(super) async fn store_again(
        &self,
        file: &Inode,
        pieces: Vec<Piece>,
    ) -> Result<(Vec<wire::Extent>, FileWriter)> {
        let (dir, redundancy) = (file.parent(), file.erasure_coding());
        let encrypts = file.encrypts(self.sessions.client().namespace());
        self.retry(|| self.store(dir, redundancy, encrypts, pieces.clone()))
            .await
    }

    /// Adds `pieces` to the recovered file of `lost`. `files` has those that exist already.
    pub(super) async fn write(
        &self,
        lost: &Inode,
        pieces: Vec<Piece>,
        files: &mut HashMap<u64, wire::Inode>,
    ) -> Result<()> {
        let file = match files.entry(lost.id) {
            Entry::Occupied(known) => &*known.into_mut(),
            Entry::Vacant(free) => &*free.insert(self.create(lost).await?),
        };
        self.retry(|| self.commit(file, pieces.clone())).await
    }

    /// Repeats a truncation of the original in its recovered `file`.
    pub(super) async fn truncate(&self, file: &wire::Inode, size: u64) -> Result<()> {
        let request = wire::SetAttrRequest {
            r#ref: file.r#ref.clone(),
            size: Some(size),
            ..Default::default()
        };
        self.retry(|| async {
            self.sessions.namespace().set_attr(request.clone()).await?;
            self.finish(file).await
        })
        .await
    }

    /// Names a file in the log and to the doctor.
    pub(super) fn report(&self, dir: DirRef, name: &[u8]) {
        let above = self.inodes.ancestors(dir.parent_id);
        let mut names = Vec::from_iter(above.map(|it| it.reference().name));
        names.reverse();
        names.push(Bytes::copy_from_slice(name));
        let path = String::from_utf8_lossy(&names.join(&b'/')).into_owned();
        tracing::warn!(
            ?path,
            "a change could not be sent after the eviction: this file has its data"
        );
        counts::add_recovered(path);
    }

    async fn create(&self, lost: &Inode) -> Result<wire::Inode> {
        let original = lost.reference().name;
        let original = String::from_utf8_lossy(&original);
        let mut kept = &original[..original.floor_char_boundary(KEPT_NAME_BYTES)];
        let (uid, gid) = lost.with_row(|row| (row.uid, row.gid));
        let mut dir = lost.parent();
        for _ in 0..MAX_DEPTH {
            let name = Bytes::from(format!(".{kept}.recovered-{}", self.clock.wall_ns()));
            let request = wire::CreateRequest {
                dir: Some(dir),
                name: name.clone(),
                kind: InodeKind::File.into(),
                mode: 0o600,
                uid,
                gid,
                exclusive: true,
                ..Default::default()
            };
            let create = || async { Ok(self.sessions.namespace().create(request.clone()).await?) };
            let root = DirRef::root(dir.volume(), dir.bucket());
            match self.retry(create).await {
                Ok(created) => {
                    self.show(dir, name.clone());
                    self.report(dir, &name);
                    return Ok(created.inode.ok_or(Errno::EPROTO)?);
                }
                Err(error) if dir != root && GONE.iter().any(|it| error.is(*it)) => {}
                Err(error) => return Err(error),
            }
            let gone = self.inodes.peek(dir.parent_id);
            // Other users must not learn the names in a private directory.
            if gone
                .as_ref()
                .is_none_or(|it| it.with_row(|row| row.mode & 0o005 != 0o005))
            {
                kept = "file";
            }
            let above = gone.map(|it| it.parent()).filter(|it| *it != dir);
            dir = above
                .filter(|it| it.bucket_id == root.bucket_id)
                .unwrap_or(root);
        }
        Err(Errno::ELOOP.into())
    }

    /// The OM tells no mount of its own changes.
    fn show(&self, dir: DirRef, name: Bytes) {
        let dir = dir.parent_id;
        if let Some(cached) = self.inodes.peek(dir) {
            cached.invalidate();
            (cached.names().lock()).invalidate(&name, self.leases.next_epoch());
        }
        let stale = vec![vec![Stale::Inode(dir)], vec![Stale::Name { dir, name }]];
        drop(self.invalidator.spawn_invalidation(stale));
    }

    async fn commit(&self, file: &wire::Inode, pieces: Vec<Piece>) -> Result<()> {
        let dir = file.r#ref.as_ref().and_then(|it| it.dir);
        let (dir, row) = dir.zip(file.row.as_ref()).ok_or(Errno::EPROTO)?;
        let redundancy =
            Some(Redundancy::of_row(row.replication)).filter(|it| it.scheme().is_some());
        let session = self.sessions.ensure_open().await?.id();
        let stored = self.store(dir, redundancy, row.encryption.is_some(), pieces);
        let (extents, mut writer) = stored.await?;
        for extents in extents.chunks(COMMIT_EXTENTS) {
            let request = wire::CommitRequest {
                r#ref: file.r#ref.clone(),
                extents: extents.to_vec(),
                session,
                ..Default::default()
            };
            self.sessions.namespace().commit(request).await?;
        }
        writer.committed();
        writer.close().await;
        self.finish(file).await
    }

    /// Follows each change of a recovered file.
    async fn finish(&self, file: &wire::Inode) -> Result<()> {
        let location = file.r#ref.clone().ok_or(Errno::EPROTO)?;
        let id = location.object_id;
        if location.dir.is_some_and(|dir| dir.is_object_store()) {
            let request = wire::PublishRequest {
                r#ref: Some(location),
                session: self.sessions.ensure_open().await?.id(),
                ..Default::default()
            };
            self.sessions.namespace().publish(request).await?;
        }
        if let Some(cached) = self.inodes.peek(id) {
            cached.invalidate();
            drop(
                self.invalidator
                    .spawn_invalidation(vec![vec![Stale::Inode(id)]]),
            );
        }
        Ok(())
    }

    async fn store(
        &self,
        dir: DirRef,
        redundancy: Option<Redundancy>,
        encrypts: bool,
        pieces: Vec<Piece>,
    ) -> Result<(Vec<wire::Extent>, FileWriter)> {
        let session = self.sessions.ensure_open().await?;
        let data = self.sessions.data_for(None);
        let mut writer = data.writer_with(dir, &session, redundancy, encrypts);
        Ok((store(&mut writer, pieces).await?, writer))
    }
}

impl Recovery {
    /// Repeats `attempt` while the cluster is unavailable, for as long as a system call would wait.
    async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let attempts = async {
            loop {
                match attempt().await {
                    Err(error) if error.is_transient() => self.sessions.probe().await,
                    outcome => return outcome,
                }
                // After a restore of the namespace, this tree gets no further session.
                if let Err(error @ FsError::Client(ClientError::SessionExpired)) =
                    self.sessions.ensure_open().await
                {
                    return Err(error);
                }
                self.clock.sleep(RETRY_DELAY).await;
            }
        };
        self.timeouts.run_bounded(attempts).await
    }
}
