//! Builds the components of the live tree.

use std::sync::Arc;

use super::editors::Editors;
use crate::assembly::{Base, DataPath, Metadata};
use crate::kernel::NodeMask;
use crate::locks::LockManager;
use crate::vfs::live::LiveTree;
use crate::vfs::live::attributes::Attributes;
use crate::vfs::live::create::Creator;
use crate::vfs::live::dir::Directories;
use crate::vfs::live::io::FileIo;
use crate::vfs::live::lookup::Lookups;
use crate::vfs::live::open::Opener;
use crate::vfs::live::remove::Remover;

/// Returns the live tree on top of the given components.
pub(crate) fn live_tree(
    base: &Base,
    metadata: &Metadata,
    data: &DataPath,
    lock_manager: &Arc<LockManager>,
    opener: &Arc<Opener>,
    mask: NodeMask,
) -> LiveTree {
    let lookups = Lookups::new(
        &base.settings,
        &base.leases,
        &base.inodes,
        &base.queue,
        &base.sessions,
        &base.callers,
        &metadata.invalidator,
        &metadata.fences,
        &metadata.entries,
        &metadata.requests,
    );
    let attributes = Attributes::new(
        &base.settings,
        &base.inodes,
        &base.queue,
        &base.callers,
        &metadata.invalidator,
        &metadata.entries,
        &metadata.requests,
        &metadata.own_changes,
        &metadata.write_back,
        &data.flusher,
        lock_manager,
        &base.clock,
    );
    let directories = Directories::new(
        &base.settings,
        &base.leases,
        &base.inodes,
        &base.handles,
        &base.positions,
        &base.queue,
        &base.callers,
        &metadata.entries,
        &metadata.replies,
        &attributes,
        &base.runtime,
    );
    let io = FileIo::new(
        &base.handles,
        &base.queue,
        &metadata.invalidator,
        &metadata.requests,
        &metadata.quota_modes,
        &data.committer,
        &data.flusher,
        &data.reader,
        &data.writer,
        &attributes,
        &base.clock,
    );
    let creator = Creator::new(
        &base.settings,
        &base.inodes,
        &base.handles,
        &base.queue,
        &base.sessions,
        &base.callers,
        &metadata.entries,
        &metadata.requests,
        &metadata.own_changes,
        &metadata.quota_modes,
        &metadata.delegations,
        &metadata.write_back,
        &data.flusher,
        opener,
        &attributes,
    );
    let remover = Remover::new(
        &base.leases,
        &base.inodes,
        &base.dirty,
        &base.queue,
        &base.losses,
        &metadata.requests,
        &metadata.own_changes,
        &metadata.fences,
        &metadata.moves,
        &metadata.quota_modes,
        &metadata.local_opens,
        &metadata.write_back,
        &data.flusher,
    );
    let (handles, requests, publisher) = (&base.handles, &metadata.requests, &data.publisher);
    LiveTree::new(
        &base.inodes,
        handles,
        opener,
        &lookups,
        &attributes,
        &directories,
        &io,
        &creator,
        &remover,
        publisher,
        Editors::new(mask, handles, requests, publisher, opener, &attributes),
    )
}
