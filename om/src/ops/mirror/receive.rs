//! Receive: one batch of a round. It assigns any owner and mode, so it is for administrators.

use std::collections::BTreeSet;

use bytes::Bytes;
use ozone_proto::namespace::{IncompleteFile, MirrorPhase, ReceiveRequest, ReceiveResponse};
use prost::Message;

use super::objects::Objects;
use super::tree::Tree;
use super::{content, locks, version_ids};
use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::encryption;
use crate::ops::operation::{
    Inputs, LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::state::target::Target;

/// The weight of an entry in the row bound, besides its path and its extents.
const ENTRY_COST: usize = 20;
/// More than the sum of all attributes that other verbs admit.
const MAX_ROW_BYTES: usize = 512 << 10;

impl Operation for ReceiveRequest {
    type Reply = ReceiveResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects {
            acl: true,
            ..LeaseEffects::DEFAULT
        },
        ..Verb::write(Access::Admin, RowBound::PerItem(0), Space::ByMessage)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        // No directory of a fenced bucket is delegated, so the root stands for all.
        targets.add(Target::EntryInBucket(self.root.as_ref(), &Bytes::new()));
        for commit in self.data.iter().flat_map(|it| &it.commit) {
            targets.add(Target::Session(commit.session));
        }
    }

    fn plan(&self) -> Plan {
        let paths = self
            .staged
            .iter()
            .map(|it| &it.path)
            .chain(self.placed.iter().chain(&self.locked).map(|it| &it.path))
            .chain(self.removed.iter().map(|it| &it.key))
            .chain(
                self.data
                    .iter()
                    .map(|it| &it.path)
                    .filter(|it| !it.is_empty()),
            );
        let names = paths.map(|path| path.split(|byte| *byte == b'/').count());
        let commits = self.data.iter().flat_map(|it| &it.commit);
        let ranges = commits.map(|it| it.extents.len() + it.holes.len());
        Plan {
            rows: RowBound::PerItem(names.chain(ranges).map(|items| ENTRY_COST + items).sum()),
            space: Space::takes_if(!self.placed.is_empty() || !self.data.is_empty()),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        let commits = self.data.iter_mut().flat_map(|it| &mut it.commit);
        Inputs::Files(commits.collect())
    }
}

impl WriteOperation for ReceiveRequest {
    fn validate(&self) -> Result<()> {
        let mut rows = self
            .placed
            .iter()
            .flat_map(|it| &it.row)
            .chain(self.data.iter().flat_map(|it| &it.row));
        if rows.any(|row| row.encoded_len() > MAX_ROW_BYTES) {
            return Err(refuse::invalid(format!(
                "the limit of an entry's attributes is {MAX_ROW_BYTES} bytes"
            )));
        }
        Ok(())
    }

    /// An import cannot know the name of the default key, and may be the first user of a key.
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let mut names = BTreeSet::new();
        for row in self.placed.iter_mut().flat_map(|it| &mut it.row) {
            if row.public_etag() != 0
                && let Some(wanted) = &mut row.encryption
            {
                wanted.key_name = ctx
                    .leader
                    .keyring
                    .name_or_default(&wanted.key_name)
                    .to_owned();
                names.insert(wanted.key_name.clone());
            }
        }
        for name in names {
            encryption::provide(&name, ctx.leader, ctx.proposer).await?;
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = namespace::dir_of(self.root.as_ref())?;
        let bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?
            .ok_or_else(|| refuse::no_directory(root.bucket_id))?;
        super::check_token(&bucket, self.token)?;
        let state = bucket
            .mirror
            .as_ref()
            .filter(|it| it.phase() == MirrorPhase::Receiving);
        let began = state
            .ok_or_else(|| refuse::invalid("no round of a mirror has begun"))?
            .began;
        apply.is_mirror = true;
        let (mut tree, mut reply) = (Tree::new(&bucket, began), ReceiveResponse::default());
        let objects = Objects::of(&bucket, began);
        for entry in &self.staged {
            match &objects {
                Some(objects) => objects.stage(apply, entry)?,
                None => tree.stage(apply, entry)?,
            }
        }
        for (index, entry) in (0..).zip(&self.placed) {
            let file = match &objects {
                Some(objects) if !entry.path.is_empty() => objects.place(apply, entry)?,
                _ => tree.place(apply, entry)?,
            };
            reply
                .incomplete
                .extend(file.map(|file| IncompleteFile { index, ..file }));
        }
        for data in &self.data {
            content::write(apply, root, began, data)?;
            match &objects {
                Some(objects) => objects.complete(apply, data)?,
                None => tree.publish(apply, data)?,
            }
        }
        reply.is_swept = self.sweeps
            && objects.as_ref().map_or(Ok(true), |it| it.sweep(apply))?
            && tree.sweep(apply)?;
        let root = namespace::bucket_root(&bucket);
        for entry in &self.locked {
            let source = super::row_of(entry.row.as_ref())?;
            let found = match objects {
                Some(_) => version_ids::find(apply, &root, &entry.path, source)?,
                None => tree.find(apply, &entry.path)?,
            };
            found.map_or(Ok(()), |it| locks::set(apply, &bucket, it, source))?;
        }
        for version in self.removed.iter().filter(|_| bucket.versioning.is_some()) {
            version_ids::remove(apply, &root, version)?;
        }
        tree.finish(apply)?;
        Ok(reply)
    }
}
