//! KeepForDownloads: lets a long download outlast a mount's change of its object.
//!
//! Gateway G reads the object by its id, which the draft takes along. So G also reports the [`download_id`] of the content as
//! open. Before mount A's first change, the leader stores a copy under that id as an orphan of G, which G reads from then on.

use ozone_model::prefixes::download_id;
use ozone_om_schema::InodeKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    InodeRef, KeepForDownloadsRequest, KeepForDownloadsResponse, OpenHolders,
};
use ozone_proto::om::om_request::Body;

use crate::access::rights::Access;
use crate::error::{Result, unless_refused};
use crate::ops::operation::{
    LeaseEffects, Operation, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, Slot, StoredInode, unlink};
use crate::state::target::Target;
use crate::tables;

/// Precedes each change of the content of `file`, in any layout.
pub(crate) async fn keep(ctx: &Prepare<'_>, file: Option<&InodeRef>) -> Result<()> {
    let opens = &ctx.leader.open_files;
    let is_downloaded = |it: &&InodeRef| {
        it.dir.is_some_and(|dir| dir.is_object_store())
            && !opens.downloaders(it.object_id).is_empty()
    };
    let Some(file) = file.filter(is_downloaded) else {
        return Ok(());
    };
    let location = file.clone();
    let found = unless_refused(
        ctx.leader
            .read_cached(move |rows| namespace::find(rows, &location))
            .await,
    )?;
    let Some(object_id) = found
        .filter(|it| it.row.draft_key.is_empty())
        .map(|it| download_id(&it.row))
    else {
        return Ok(());
    };
    let holders = OpenHolders {
        object_id,
        sessions: opens.downloaders(object_id),
    };
    if !holders.sessions.is_empty() {
        let request = KeepForDownloadsRequest {
            r#ref: Some(file.clone()),
            holders: Some(holders),
        };
        // The change itself meets the same refusal.
        unless_refused(
            Box::pin(
                ctx.proposer
                    .propose_checked(Body::KeepForDownloads(request)),
            )
            .await,
        )?;
    }
    Ok(())
}

impl Operation for KeepForDownloadsRequest {
    type Reply = KeepForDownloadsResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        ..Verb::write(Access::Internal, RowBound::Limited, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }
}

impl WriteOperation for KeepForDownloadsRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let (location, root) = namespace::ref_of(self.r#ref.as_ref())?;
        let StoredInode { slot, row: source } = namespace::find(apply, location)?;
        let (id, holders) = (download_id(&source), self.holders.as_ref());
        let key = InodeKey::of(root, ObjectId(id));
        let is_taken =
            tables::ORPHAN.contains(apply, &key)? || tables::DELETED.contains(apply, &key)?;
        if !is_taken && holders.is_some_and(|it| it.object_id == id) {
            // The rights on the copy are those under this name, so the request must not choose it.
            let name = match slot {
                Slot::Key { name, .. } => name,
                Slot::Orphan(key) => tables::ORPHAN
                    .get(apply, &key)?
                    .unwrap_or_default()
                    .last_name
                    .to_vec(),
                _ => source.noncurrent_key().unwrap_or_default().to_vec(),
            };
            let mut row = super::borrow(apply, root, (&name, id), &source)?;
            row.nlink = 0;
            unlink::dispose(
                apply,
                root,
                &name,
                StoredInode {
                    slot: Slot::Orphan(key),
                    row,
                },
                holders,
            )?;
        }
        Ok(KeepForDownloadsResponse {})
    }
}
