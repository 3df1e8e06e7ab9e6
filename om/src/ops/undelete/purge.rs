//! PurgeDeleted: removes kept entries for good.

use ozone_proto::undelete::{PurgeDeletedRequest, PurgeDeletedResponse};

use super::ancestry::Ancestry;
use super::{check_count, for_each, normalized, skip};
use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{
    LeaseEffects, Operation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, kept_files};
use crate::state::target::Target;
use crate::store::layout_version::Feature;

impl Operation for PurgeDeletedRequest {
    type Reply = PurgeDeletedResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Undelete.layout(),
        effects: LeaseEffects::METADATA,
        ..Verb::write(Access::Right(Right::Enter), RowBound::Limited, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.need(
            Right::Enter,
            Target::BucketMetadata(&self.volume, &self.bucket),
        );
        targets.name(Target::Key(&self.volume, &self.bucket, &self.path));
    }
}

impl WriteOperation for PurgeDeletedRequest {
    fn validate(&self) -> Result<()> {
        check_count(&self.names)
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = &namespace::root_of(apply, &self.volume, &self.bucket)?;
        let (top, mut ancestry) = (normalized(root, &self.path), Ancestry::default());
        apply.usage.is_exempt = true;
        let progress = for_each(apply, (root, &top), &self.names, |apply, key, entry| {
            if let Some(principal) = &apply.command.principal {
                ancestry.find(apply, root, entry)?;
                apply.command.count_items_read(ancestry.cost(key));
                let (name, row) = (
                    ancestry.name(root, key),
                    kept_files::inode(apply, root, entry)?,
                );
                principal
                    .check_kept_removal(Right::Delete, name, &row, apply)
                    .map_err(skip)?;
            }
            kept_files::purge(apply, root, key)?;
            Ok(true)
        })?;
        Ok(PurgeDeletedResponse {
            progress: Some(progress),
        })
    }
}
