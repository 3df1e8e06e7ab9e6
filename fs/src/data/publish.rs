//! Publication: the one step that a file of an object store has beyond those of any file (docs/design/metadata.md). Its commits go to a
//! draft at the OM, which mounts share. Other clients see the old object until a mount publishes that draft.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{StreamExt, stream};
use nix::errno::Errno;
use ozone_client::data::CONFIRM_AFTER;
use ozone_macros::boxed_async;
use tokio::sync::{RwLockReadGuard, RwLockWriteGuard};

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::handles::{FileHandle, HandleTable};
use crate::cache::inode::Inode;
use crate::cache::inode::draft::{Draft, Edit};
use crate::data::flush::{FLUSH_CONCURRENCY, Flusher};
use crate::errno::Result;
use crate::session::losses::Losses;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::wire::PublishRequest;
use crate::write_back::content::ContentWriteBack;
use crate::write_back_queue::WriteBackQueue;

/// Keeps a file from being published while it changes.
pub(crate) type Editing<'a> = Option<RwLockReadGuard<'a, ()>>;

/// Publishes the changes of this mount. No method has an effect on a file of a filesystem bucket.
pub(crate) struct Publisher {
    dirty: Arc<DirtyFiles>,
    handles: Arc<HandleTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    requests: Arc<Requests>,
    losses: Arc<Losses>,
    content: Arc<ContentWriteBack>,
    flusher: Arc<Flusher>,
}

#[boxed_async]
impl Publisher {
    pub(crate) fn new(
        (dirty, handles): (&Arc<DirtyFiles>, &Arc<HandleTable>),
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        requests: &Arc<Requests>,
        losses: &Arc<Losses>,
        content: &Arc<ContentWriteBack>,
        flusher: &Arc<Flusher>,
    ) -> Arc<Self> {
        Arc::new(Self {
            dirty: dirty.clone(),
            handles: handles.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            requests: requests.clone(),
            losses: losses.clone(),
            content: content.clone(),
            flusher: flusher.clone(),
        })
    }

    /// Precedes a change of the content.
    pub(crate) async fn begin_edit<'a>(&self, inode: &'a Inode, edit: Edit<'_>) -> Editing<'a> {
        if inode.is_in_object_store() {
            let data = inode.data();
            let lock = if matches!(edit, Edit::Mapped(..)) {
                &data.publishing_pages
            } else {
                &data.publishing
            };
            let editing = lock.read().await;
            self.dirty.expect_draft(inode, edit);
            Some(editing)
        } else {
            None
        }
    }

    /// Follows that change. One that has failed may have had any effect.
    pub(crate) fn end_edit<T>(
        &self,
        editing: Editing<'_>,
        inode: &Arc<Inode>,
        edit: Edit<'_>,
        outcome: Result<T>,
    ) -> Result<T> {
        if editing.is_some() && (outcome.is_ok() || has_draft(inode)) {
            self.dirty
                .edit_draft(inode, if outcome.is_ok() { edit } else { Edit::Other });
        } else if editing.is_some() {
            inode.record_draft(inode.data().draft.lock().as_deref());
        }
        outcome
    }

    /// Publishes the file's changes, or queues that under a delegation. Fails, and leaves the object, if one of them was lost.
    pub(crate) async fn publish(&self, inode: &Arc<Inode>) -> Result<()> {
        if !has_draft(inode) {
            return Ok(());
        }
        let _alone = exclude_edits(inode).await;
        Box::pin(self.publish_alone(inode)).await
    }

    /// Like [`Self::publish`], also if only other mounts have changed the file. Their crash would take back what this one has read.
    pub(crate) async fn publish_shared(&self, inode: &Arc<Inode>) -> Result<()> {
        if has_draft(inode) || !inode.is_in_object_store() {
            return self.publish(inode).await;
        }
        self.requests.revalidate(inode).await?;
        if inode.with_row(|row| row.draft_key.is_empty()) || inode.has_damaged_draft() {
            return Ok(());
        }
        let session = self.sessions.ensure_open().await?.id();
        let request = PublishRequest {
            r#ref: Some(inode.reference()),
            session,
            is_reader: true,
            ..Default::default()
        };
        match Box::pin(self.send(inode, request)).await {
            // A mount that may only read has nothing to make durable.
            Err(error) if error.is(Errno::EACCES) || error.is(Errno::EPERM) => Ok(()),
            outcome => outcome,
        }
    }

    /// Like [`Self::publish`], unless the file has a writer left. Gives up the changes after a failure: the OM keeps
    /// their draft.
    pub(crate) async fn finish(&self, inode: &Arc<Inode>) -> Result<()> {
        let is_last = || inode.data().editors.lock().is_empty();
        if !is_last() {
            return Ok(());
        }
        let _alone = exclude_edits(inode).await;
        if !is_last() {
            return Ok(());
        }
        let was_lost = is_lost(inode);
        let outcome = Box::pin(self.publish_alone(inode)).await;
        if let Err(error) = &outcome {
            tracing::warn!(inode = inode.id, name = ?inode.reference().name, %error, "cannot publish the object: {}", inode.describe_loss());
            if !was_lost {
                self.losses.record();
                inode.record_failure(error.clone());
            }
            Box::pin(self.give_up(inode)).await;
        }
        outcome
    }

    /// Lets a new handle begin afresh after a loss. The older handles may stay open for long, or await their release.
    pub(crate) async fn forget_lost(&self, inode: &Inode) {
        if is_lost(inode) {
            let _alone = exclude_edits(inode).await;
            if is_lost(inode) {
                Box::pin(self.give_up(inode)).await;
            }
        }
        let was_given_up = &inode.data().was_given_up;
        if was_given_up.load(Ordering::Acquire)
            && self.requests.revalidate(inode).await.is_ok()
            && !inode.has_damaged_draft()
        {
            was_given_up.store(false, Ordering::Release);
        }
    }

    /// The caller excludes edits.
    async fn give_up(&self, inode: &Inode) {
        // At an eviction the OM has settled the draft, or has left it to other mounts.
        let is_own = !is_evicted(inode);
        if is_own && let Err(error) = self.report_abandoned(inode).await {
            tracing::debug!(inode = inode.id, %error, "the OM finds the abandoned draft after its last close");
        }
        let editors = inode.data().editors.lock().clone();
        for owners in &editors {
            self.handles.set_lost(owners, true);
        }
        inode.data().was_given_up.store(is_own, Ordering::Release);
        // Only the OM knows whether the draft has only grown.
        inode.invalidate();
        self.dirty.end_draft(inode);
    }

    /// A reader on this mount would hide from the OM that the writer has gone.
    async fn report_abandoned(&self, inode: &Inode) -> Result<()> {
        self.flusher.write_out(inode).await;
        self.queue.drain_inode(inode).await?;
        Ok(self
            .sessions
            .namespace()
            .abandon_draft(inode.reference())
            .await?)
    }

    async fn publish_alone(&self, inode: &Arc<Inode>) -> Result<()> {
        let Some(digest) = inode.data().draft.lock().as_ref().map(|draft| draft.md5()) else {
            return Ok(());
        };
        if !inode.is_unlinked() {
            // Before the checks for a loss, so that the OM refuses the request after a later eviction.
            let session = self.sessions.ensure_open().await?.id();
            self.flusher.queue_or_write_out(inode).await;
            self.confirm(inode).await?;
            let (md5, md5_length) = digest.unwrap_or_default();
            let request = PublishRequest {
                r#ref: Some(inode.reference()),
                session,
                md5,
                md5_length,
                ..Default::default()
            };
            if !self
                .content
                .queue_publication(inode, &request, || !is_lost(inode))
            {
                self.send(inode, request).await?;
            }
        }
        inode.data().was_given_up.store(false, Ordering::Release);
        self.dirty.end_draft(inode);
        Ok(())
    }

    /// Fails if a block was lost while the file was open, which can be for hours. It must not replace an intact object.
    async fn confirm(&self, inode: &Inode) -> Result<()> {
        let old = |draft: &Draft| {
            draft
                .written
                .clone()
                .filter(|_| draft.began.elapsed() >= CONFIRM_AFTER)
        };
        let written = inode.data().draft.lock().as_deref().and_then(old);
        // The publication of a lost draft fails anyway, and must not wait for the datanodes that caused the loss.
        let Some(written) = written.filter(|_| !is_lost(inode)) else {
            return Ok(());
        };
        self.queue.drain_inode(inode).await?;
        let data = self
            .sessions
            .client()
            .data()
            .with(self.sessions.namespace().clone());
        match Box::pin(data.probe(inode.to_wire().0, written)).await {
            // The writer may lack the right to read.
            Err(error) if error.is_missing_right() => Ok(()),
            outcome => Ok(outcome?),
        }
    }

    async fn send(&self, inode: &Inode, request: PublishRequest) -> Result<()> {
        self.flusher.write_out(inode).await;
        self.queue.drain().await?;
        if is_lost(inode) {
            return Err(inode
                .unreported_failure(&0.into())
                .unwrap_or(Errno::EIO.into()));
        }
        let issued = inode.request_epoch();
        inode.update_from_change(self.sessions.namespace().publish(request).await?, issued);
        Ok(())
    }

    /// Publishes the changes of the file `name` in `dir`.
    pub(crate) async fn publish_at(&self, dir: &Inode, name: &[u8]) -> Result<()> {
        let dir = dir.children();
        let drafts = if dir.is_object_store() {
            self.dirty.drafts()
        } else {
            Vec::new()
        };
        for file in drafts.iter().filter(|file| file.is_at(&dir, name)) {
            self.publish(file).await?;
        }
        Ok(())
    }

    /// Publishes all open files. A loss of changes has been counted already, and is no error here.
    pub(crate) async fn publish_all(&self) -> Result<()> {
        let files = stream::iter(self.dirty.drafts());
        let publish = |file| async move {
            self.publish(&file)
                .await
                .or_else(|error| is_lost(&file).then_some(()).ok_or(error))
        };
        let outcomes: Vec<_> = files
            .map(publish)
            .buffer_unordered(FLUSH_CONCURRENCY)
            .collect()
            .await;
        outcomes.into_iter().collect()
    }
}

/// Fails if no close could publish a further change through `file`. A truncation to zero ends that.
pub(crate) fn check_publishable(inode: &Inode, file: Option<&FileHandle>) -> Result<()> {
    if !inode.is_in_object_store() || inode.is_unlinked() {
        return Ok(());
    }
    let owners = file.and_then(|it| it.owners.get());
    let is_doomed = match has_draft(inode) {
        true => is_lost(inode),
        false => inode.has_damaged_draft(),
    };
    if is_doomed || owners.is_some_and(|it| it.has_lost()) {
        inode.note_refused_write();
        return Err(inode
            .unreported_failure(&0.into())
            .unwrap_or(Errno::EIO.into()));
    }
    Ok(())
}

/// A direct write can wait for the kernel to write a mapped page. So such pages pass until all other edits have ended.
async fn exclude_edits(inode: &Inode) -> [RwLockWriteGuard<'_, ()>; 2] {
    let data = inode.data();
    [
        data.publishing.write().await,
        data.publishing_pages.write().await,
    ]
}

fn has_draft(inode: &Inode) -> bool {
    inode
        .data_if_any()
        .is_some_and(|data| data.draft.lock().is_some())
}

fn is_evicted(inode: &Inode) -> bool {
    inode
        .data()
        .draft
        .lock()
        .as_ref()
        .is_some_and(|it| it.is_evicted)
}

fn is_lost(inode: &Inode) -> bool {
    let began = inode
        .data()
        .draft
        .lock()
        .as_ref()
        .map(|draft| draft.failures);
    began.is_some_and(|began| inode.failure_count() > began)
}
