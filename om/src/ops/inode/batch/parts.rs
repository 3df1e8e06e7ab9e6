//! Summaries of the parts of a batch, for its path through the runner.

use std::collections::HashMap;

use ozone_model::prefixes::{directory_id, is_directory_id};
use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchPart, BatchRequest, CreateRequest, InodeKind};

use crate::error::Result;
use crate::leader::grants::{Footprint, Scope};
use crate::ops::inode::incremental_truncate::{self, Steps};
use crate::ops::operation::{Operation, Plan};

/// A file of up to this size may only claim its name for a host and a process.
const MAX_CLAIM_BYTES: u64 = 256;

/// Returns the synchronous create that follows the buffered changes.
pub(crate) fn trailing_create(batch: &BatchRequest) -> Option<&CreateRequest> {
    batch.create.as_ref().filter(|_| !batch.skip_create)
}

/// Returns the inode and the plan of each part that can change content or ACLs.
pub(crate) fn plans(batch: &BatchRequest) -> impl Iterator<Item = (u64, Plan)> {
    batch
        .parts
        .iter()
        .filter_map(|part| match part.change.as_ref()? {
            Part::SetAttr(r) => Some((r.r#ref.as_ref()?.object_id, r.plan())),
            Part::Commit(r) => Some((r.r#ref.as_ref()?.object_id, r.plan())),
            Part::Create(_)
            | Part::Unlink(_)
            | Part::Rename(_)
            | Part::Link(_)
            | Part::Publish(_) => None,
        })
}

/// For a batch that neither removes nor moves a name, returns the number of files that it creates and fills in each
/// directory.
pub(crate) fn new_files(batch: &BatchRequest) -> Option<Footprint> {
    let (mut created, mut filled) = (HashMap::new(), Footprint::default());
    for change in batch.parts.iter().filter_map(|part| part.change.as_ref()) {
        match change {
            Part::Create(request) => {
                created.insert(
                    request.object_id,
                    Scope::of_entry(request.dir.as_ref()?, &request.name),
                );
            }
            Part::Commit(request)
                if request.extents.iter().any(|it| it.length > MAX_CLAIM_BYTES) =>
            {
                if let Some(dir) = created.remove(&request.r#ref.as_ref()?.object_id) {
                    filled.change(dir);
                }
            }
            Part::Unlink(_) | Part::Rename(_) => return None,
            Part::SetAttr(_) | Part::Commit(_) | Part::Link(_) | Part::Publish(_) => {}
        }
    }
    Some(filled)
}

/// Returns the parent and the id of each directory that the calling mount has already created in its memory.
pub(crate) fn new_directories(batch: &BatchRequest) -> Vec<(Scope, u64)> {
    let created = |part: &BatchPart| match &part.change {
        Some(Part::Create(r)) if r.kind() == InodeKind::Directory => {
            let dir = r.dir.as_ref()?;
            let id = if dir.is_object_store() {
                directory_id(dir.bucket_id, &r.name)
            } else {
                r.object_id
            };
            (is_directory_id(id) == dir.is_object_store())
                .then(|| (Scope::of_entry(dir, &r.name), id))
        }
        _ => None,
    };
    batch.parts.iter().filter_map(created).collect()
}

/// Proposes the preliminary commands of the truncations and holes in the batch.
pub(crate) async fn run_steps(batch: &BatchRequest, steps: &mut Steps<'_>) -> Result<()> {
    for part in &batch.parts {
        match &part.change {
            Some(Part::SetAttr(r)) => incremental_truncate::truncate(r, steps).await?,
            Some(Part::Commit(r)) => incremental_truncate::punch(r, steps).await?,
            _ => {}
        }
        steps.next_part();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::{CommitRequest, DirRef, Extent, InodeRef};

    use super::*;

    #[test]
    fn files_that_only_claim_a_name_earn_no_turn() {
        for (length, counts) in [(0, false), (20, false), (500, true)] {
            let create = Part::Create(CreateRequest {
                dir: Some(DirRef::default()),
                object_id: 9,
                ..Default::default()
            });
            let commit = Part::Commit(CommitRequest {
                r#ref: Some(InodeRef {
                    object_id: 9,
                    ..Default::default()
                }),
                extents: vec![Extent {
                    length,
                    ..Default::default()
                }],
                ..Default::default()
            });
            let parts = [create, commit].map(|change| BatchPart {
                change: Some(change),
                ..Default::default()
            });
            let batch = BatchRequest {
                parts: parts.to_vec(),
                ..Default::default()
            };
            assert_eq!(
                new_files(&batch).unwrap().directories().next().is_some(),
                counts,
                "{length}"
            );
        }
    }
}
