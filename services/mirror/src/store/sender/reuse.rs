//! A resynchronisation builds a new index, and refers to the stored chunks that have the right SHA-256.

use bytes::Bytes;
use ozone_client::proto::InodeRow;

use super::{File, Sender};
use crate::error::Result;
use crate::store::format::{Blob, Chunk, Key};
use crate::store::packs::{Kind, digest};

impl Sender<'_> {
    /// Returns the id of the entry that has the name of `file` in the last complete round.
    pub(super) async fn stored_namesake(&self, file: &File) -> Result<Option<u64>> {
        let place = file.entry.r#ref.clone().unwrap_or_default();
        let key = Key::Entry(place.dir.unwrap_or_default().parent_id, &place.name);
        let row = self.index.get::<InodeRow>(&self.base.runs, key).await?;
        Ok(row.map(|it| it.object_id))
    }

    /// Returns a blob with `data`, which is the chunk `number` of the file.
    pub(super) async fn store_chunk(
        &mut self,
        file: &File,
        number: u64,
        data: Bytes,
    ) -> Result<Blob> {
        for holder in [Some(file.id), file.replaced.filter(|it| *it != file.id)] {
            // The pack of a stale file may be lost, and no survey checks that of a file without a name.
            if self.round.base.is_none()
                && let Some(holder) = holder.filter(|it| !self.stale.contains(it))
                && let Some(chunk) = self
                    .index
                    .get::<Chunk>(&self.base.runs, Key::Chunk(holder, number))
                    .await?
                && chunk.data.sha256 == digest(data.clone()).await?
                && self.index.stored_row(&self.base, holder).await?.is_some()
            {
                return Ok(chunk.data);
            }
        }
        self.round.meter.pass(data.len()).await;
        self.packer.add(Kind::Chunk, data).await
    }
}
