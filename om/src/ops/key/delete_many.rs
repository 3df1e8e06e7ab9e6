//! DeleteObjects: deletes several keys of one bucket in one command, as S3 does. A missing key is no error. Any other
//! refusal leaves all keys in place.

use std::collections::BTreeSet;

use ozone_proto::namespace::InodeRef;
use ozone_proto::om::{DeleteObjectsRequest, DeleteObjectsResponse};

use super::delete::{Object, delete_versioned, prune};
use crate::access::rights::{Access, Right};
use crate::error::{Result, refuse};
use crate::ops::draft::kept;
use crate::ops::operation::{
    LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, key_path};
use crate::state::target::Target;

/// Maximum number of keys, as in S3.
const MAX_KEYS: usize = 1000;

impl Operation for DeleteObjectsRequest {
    type Reply = DeleteObjectsResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        ..Verb::write(
            Access::Right(Right::Delete),
            RowBound::PerItem(0),
            Space::Frees,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        for key in &self.keys {
            targets.add(Target::Key(&self.volume_name, &self.bucket_name, key));
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.keys.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for DeleteObjectsRequest {
    fn validate(&self) -> Result<()> {
        match self.keys.len() {
            1..=MAX_KEYS => Ok(()),
            keys => Err(refuse::invalid(format!(
                "a deletion of {keys} keys: expected 1 to {MAX_KEYS}"
            ))),
        }
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let (volume, name) = (self.volume_name.clone(), self.bucket_name.clone());
        let bucket = ctx
            .leader
            .read_cached(move |rows| namespace::bucket(rows, &volume, &name));
        let root = namespace::bucket_root(&bucket.await?);
        self.holders.clear();
        for key in &self.keys {
            let key = key.clone();
            let removed = ctx.leader.read_cached(move |rows| {
                let found = key_path::resolve_with_markers(rows, &root, &key)?;
                Ok(found.map(|(dir, name, found)| InodeRef::of(dir, &name, &found.row)))
            });
            let removed = ctx.leader.await_create(removed.await?).await;
            self.holders
                .push(ctx.begin_unlink(removed).unwrap_or_default());
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = namespace::bucket(ctx, &self.volume_name, &self.bucket_name)?;
        let root = namespace::bucket_root(&bucket);
        if bucket.versioning.is_some() {
            let mut delete_markers = Vec::new();
            for (at, key) in self.keys.iter().enumerate() {
                let marker = delete_versioned(ctx, &root, key, self.holders.get(at))?;
                delete_markers.push(marker.unwrap_or_default());
            }
            return Ok(DeleteObjectsResponse { delete_markers });
        }
        let mut emptied = BTreeSet::new();
        for (at, key) in self.keys.iter().enumerate() {
            kept::erase_unpublished(ctx, &root, key)?;
            if let Some(object) = Object::find(ctx, &root, key)? {
                emptied.insert(object.remove(ctx, self.holders.get(at))?);
            }
        }
        prune(ctx, &root, emptied)?;
        Ok(DeleteObjectsResponse::default())
    }
}
