//! The numbers of files by size.

use ozone_common::size_bins::{BINS, bin_of};
use ozone_om_schema::{self as tables, BucketIdKey, BucketKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{BucketRow, InodeKind, InodeRow};

use super::{Node, Result, View};

/// The rows that one walk of a tree reads at most.
const MAX_WALKED: usize = 2_000_000;

impl View<'_> {
    /// Returns the number of files below a node in each size bin, and whether all are counted. Only a directory or a
    /// prefix needs a walk.
    pub(crate) fn distribution(&self, node: &Node) -> Result<([i64; BINS], bool)> {
        let (mut bins, mut walked) = ([0; BINS], 0);
        let mut count = |row: InodeRow| {
            bins[bin_of(row.size)] += i64::from(row.kind() == InodeKind::File);
            walked += 1;
            Ok(walked < MAX_WALKED)
        };
        let is_complete = match node {
            Node::Key(row) => count(row.clone())?,
            Node::Prefix(bucket, prefix) => tables::KEY.visit(
                self,
                BucketKey::of_row(bucket).objects(prefix.as_bytes()),
                |_, row| count(row),
            )?,
            Node::Directory(bucket, top) => self.walk(bucket, top.id(), &mut count)?,
            above => {
                for bucket in self.buckets(above)? {
                    bins.iter_mut()
                        .zip(self.sizes(&bucket)?)
                        .for_each(|(sum, count)| *sum += count);
                }
                true
            }
        };
        Ok((bins, is_complete))
    }

    fn walk(
        &self,
        bucket: &BucketRow,
        top: ObjectId,
        visit: &mut dyn FnMut(InodeRow) -> Result<bool>,
    ) -> Result<bool> {
        let mut pending = vec![top];
        while let Some(id) = pending.pop() {
            let directory = BucketIdKey::of_row(bucket).inode(id);
            let descend = |_, row: InodeRow| {
                pending.push(row.id());
                visit(row)
            };
            if !(tables::DIRECTORY.visit(self, directory.children(), descend)?
                && tables::FILE.visit(self, directory.children(), |_, row| {
                    visit(self.inode(bucket, row)?)
                })?)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
