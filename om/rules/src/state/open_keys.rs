//! Open keys, and the blocks that they hold for writers without a session (docs/design/data-path.md).

use ozone_common::ids::BlockId;
use ozone_model::{DiskClass, Redundancy, StoragePolicy};
use ozone_om_schema::{Counter, FileId, OpenKey, OpenKeyBlockKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, Extent, OpenKeyRow};
use ozone_proto::om::{KeyArgs, Status};

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::write_lease::WriteLease;
use crate::state::content::{block_refs, extents};
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of blocks of an open key. One command commits or frees them all.
pub(crate) const MAX_BLOCKS: u64 = 20_000;

/// An open key with its row.
pub struct OpenedKey {
    pub key: OpenKey,
    pub row: OpenKeyRow,
    /// The root of the bucket that has the key's bucket name now.
    pub root: DirRef,
}

impl OpenedKey {
    /// Returns the key that `client` has opened, or refuses with `KEY_NOT_FOUND`.
    pub fn find(rows: &impl Rows, args: &KeyArgs, client: u64) -> Result<Self> {
        let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
        let key = OpenKey::new(&bucket.volume, &bucket.name, &args.key_name, client);
        let row = tables::OPEN_KEY.get(rows, &key)?.ok_or_else(|| {
            OmError::refused(
                Status::KeyNotFound,
                format!(
                    "Failed to commit key, as {} was not opened, has expired or has lost its lease",
                    args.key_name
                ),
            )
        })?;
        Ok(Self {
            key,
            row,
            root: namespace::bucket_root(&bucket),
        })
    }

    /// Returns the open key with this row key, whether or not its bucket still exists.
    pub fn get(rows: &impl Rows, key: OpenKey) -> Result<Option<Self>> {
        let row = tables::OPEN_KEY.get(rows, &key)?;
        Ok(row.map(|row| Self {
            key,
            root: row.dir.unwrap_or_default(),
            row,
        }))
    }

    /// Returns the id that the file has once it is published.
    pub fn file(&self) -> FileId {
        let object = self.row.inode.as_ref().map_or(0, |inode| inode.object_id);
        FileId::new(self.row.dir.unwrap_or_default().bucket(), ObjectId(object))
    }

    /// Returns the key's write lease, if an hsync has published the file.
    pub fn lease(&self, rows: &impl Rows) -> Result<Option<WriteLease>> {
        if !is_published(&self.row) {
            return Ok(None);
        }
        WriteLease::find(rows, self.file())
    }

    /// Gives the key a new block on disks of that class, and stores its row.
    pub fn hold(
        &mut self,
        apply: &mut Apply<'_>,
        (block, class): (BlockId, DiskClass),
    ) -> Result<()> {
        let Some(writer) = &mut self.row.writer else {
            return Err(refuse::invalid(
                "the key takes its blocks from a session: use AllocateBlocks",
            ));
        };
        if writer.blocks >= MAX_BLOCKS {
            return Err(refuse::invalid(format!(
                "{} has reached the limit of {MAX_BLOCKS} blocks: write several files, or raise ozone.scm.block.size",
                self.row.key_name
            )));
        }
        apply.put(
            tables::OPEN_KEY_BLOCK,
            &OpenKeyBlockKey::new(self.row.client_id, block),
            &Counter(writer.blocks),
        );
        writer.blocks += 1;
        writer.renewed_ms = apply.time_ms();
        apply.put(tables::OPEN_KEY, &self.key, &self.row);
        block_refs::open_block(apply, 0, block, Some(self.redundancy().staged().on(class)))
    }

    /// Returns the redundancy with which the key was opened.
    pub fn redundancy(&self) -> Redundancy {
        self.policy().redundancy
    }

    pub fn policy(&self) -> StoragePolicy {
        StoragePolicy::of_row(self.row.inode.as_ref().and_then(|inode| inode.replication))
    }

    /// Refuses `content` unless it consists of the beginnings of the key's own blocks, in the order of allocation.
    pub fn check_blocks(&self, rows: &impl Rows, content: &[Extent]) -> Result<()> {
        let mut next = 0;
        for (block, range) in content.iter().filter_map(extents::in_block) {
            match tables::OPEN_KEY_BLOCK
                .get(rows, &OpenKeyBlockKey::new(self.row.client_id, block))?
            {
                Some(Counter(number)) if number >= next && range.start == 0 => next = number + 1,
                _ => {
                    return Err(refuse::invalid(format!(
                        "block {block} was not allocated for this position of {}",
                        self.row.key_name
                    )));
                }
            }
        }
        Ok(())
    }

    /// Removes the open key, and frees the blocks to which no file refers. `content` is that of the closed file.
    pub fn remove(&self, apply: &mut Apply<'_>, content: &[Extent]) -> Result<()> {
        apply.delete(tables::OPEN_KEY, &self.key);
        let (client, mut left) = (self.row.client_id, self.blocks());
        // The writer may have left any other block after an error, with more bytes than it knows.
        if let Some((block, range)) = content.last().and_then(extents::in_block) {
            apply.delete(tables::OPEN_KEY_BLOCK, &OpenKeyBlockKey::new(client, block));
            block_refs::seal_block(apply, block, Some(range.end))?;
            left = left.saturating_sub(1);
        }
        if left > 0 {
            for key in tables::OPEN_KEY_BLOCK.scan_keys(
                apply,
                &OpenKeyBlockKey::of_client(client),
                left as usize,
            )? {
                apply.delete(tables::OPEN_KEY_BLOCK, &key);
                block_refs::seal_block(apply, key.block, None)?;
            }
        }
        Ok(())
    }

    /// Returns the number of blocks that the key holds.
    pub fn blocks(&self) -> u64 {
        self.row.writer.as_ref().map_or(0, |writer| writer.blocks)
    }
}

fn is_published(row: &OpenKeyRow) -> bool {
    row.inode
        .as_ref()
        .is_some_and(|inode| inode.hsync_client != 0)
}

/// Returns the time of the writer's last command, in ms since the epoch. A published key ends only with its lease.
pub fn last_used_ms(row: &OpenKeyRow) -> i64 {
    if is_published(row) {
        return i64::MAX;
    }
    row.writer
        .as_ref()
        .map_or(row.opened_ms, |writer| writer.renewed_ms)
}

/// Removes abandoned open keys. Leaves the rest to a later command once it has freed [`MAX_BLOCKS`].
pub fn expire(apply: &mut Apply<'_>, keys: impl Iterator<Item = OpenKey>) -> Result<()> {
    let mut freed = 0;
    for key in keys {
        let Some(opened) = OpenedKey::get(apply, key)?.filter(|it| !is_published(&it.row)) else {
            continue;
        };
        opened.remove(apply, &[])?;
        freed += opened.blocks();
        if freed >= MAX_BLOCKS {
            break;
        }
    }
    Ok(())
}
