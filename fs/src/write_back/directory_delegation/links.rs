//! Requests the row delegations of files with several names, which no directory covers (docs/design/caching.md).

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::{ATTEMPTS, DirectoryDelegations, PAGE, TIMEOUT};
use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::wire::{DelegateDirectoryRequest, ReadDirRequest};

/// Pacing: the pause after a refusal, which doubles while no request succeeds. It holds for all files, because another
/// client that caches one probably caches many.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_millis(3200);
/// Number of directories whose last request is remembered.
const MAX_RECENT: usize = 16;

#[derive(Default)]
pub(super) struct LinkRequests {
    paused_until: Duration,
    pause: Duration,
    recent: VecDeque<u64>,
}

impl LinkRequests {
    /// Records a request in `dir`. Returns whether it has had one lately.
    fn repeats(&mut self, dir: u64) -> bool {
        let repeats = self.recent.contains(&dir);
        if !repeats {
            self.recent.truncate(MAX_RECENT - 1);
            self.recent.push_front(dir);
        }
        repeats
    }
}

impl DirectoryDelegations {
    /// Asks for the row of `file`, which has `name` in `dir`, unless the mount may change it in memory already.
    pub(in crate::write_back) async fn acquire_link(&self, dir: &Inode, name: &[u8], file: &Inode) {
        if !self.leases.alive() || self.queue.covers_links(file) {
            return;
        }
        if self.clock.monotonic() < self.links.lock().paused_until {
            return;
        }
        let request = Box::pin(self.request_link(dir, name, file));
        tokio::select! {
            biased;
            outcome = request => if let Err(error) = outcome {
                tracing::debug!(inode = file.id, %error, "no delegation: changes are synchronous");
            },
            () = self.clock.sleep(TIMEOUT) => {}
        }
        let (is_granted, mut links) = (self.queue.covers_links(file), self.links.lock());
        if is_granted {
            links.pause = Duration::ZERO;
        } else {
            links.pause = (2 * links.pause).clamp(PAUSE, MAX_PAUSE);
            links.paused_until = self.clock.monotonic() + links.pause;
        }
    }

    async fn request_link(&self, dir: &Inode, name: &[u8], file: &Inode) -> Result<()> {
        // A package manager picks single files from a large store. Other programs take all of a directory, in any order.
        let takes_all = self.links.lock().repeats(dir.id) || self.queue.is_delegated(dir.id);
        let (mut after, limit) = match takes_all {
            true => (dir.names().lock().preceding(name, PAGE as usize / 2), PAGE),
            false => (just_before(name), 1),
        };
        for _ in 0..ATTEMPTS {
            // A row with queued changes accepts no lease.
            self.queue.drain_inode(file).await?;
            let issued = self.leases.change_epoch();
            // The page must show the current names of its files.
            self.queue.drain_inode(dir).await?;
            let request = DelegateDirectoryRequest {
                page: Some(ReadDirRequest {
                    dir: Some(dir.children()),
                    after,
                    limit,
                    ..Default::default()
                }),
                changes: 0,
                wants_links: true,
            };
            let reply = self.sessions.namespace().delegate_page(request).await?;
            let Some(page) = reply.page else { break };
            let entries = page.entries.iter().filter_map(|it| it.r#ref.as_ref());
            let last = entries.map(|location| &location.name).next_back();
            // Whether the page ends before the file, or has a grant that may be void.
            let mut may_repeat = page.more && last.is_some_and(|last| last[..] < *name);
            for found in page.entries.into_iter().filter(|it| it.row_delegated) {
                let id = found.r#ref.as_ref().map_or(0, |it| it.object_id);
                may_repeat |= id == file.id;
                self.inodes.insert_unreferenced(found, issued)?;
                self.queue.add_link_delegation(id, issued);
            }
            if !may_repeat || self.queue.covers_links(file) {
                break;
            }
            after = just_before(name);
        }
        Ok(())
    }
}

/// Returns a position from which a listing begins with `name`, in all but contrived directories.
fn just_before(name: &[u8]) -> Bytes {
    match name.split_last() {
        Some((last, rest)) => [rest, &[last.saturating_sub(1), u8::MAX]].concat().into(),
        None => Bytes::new(),
    }
}
