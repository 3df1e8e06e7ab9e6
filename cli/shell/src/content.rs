//! Reads the content of a key sequentially.

use bytes::Bytes;
use ozone_client::objects::{KeyName, Objects};
use ozone_client::wire::om::KeyInfo;
use ozone_client::{Client, FileReader};

use crate::error::{CliError, Result};

/// Bytes per read. The reader does its own prefetching.
const READ_SIZE: u64 = 4 << 20;

/// An open key and its read position.
pub(crate) struct Content {
    key: String,
    pub(crate) info: KeyInfo,
    at: u64,
    reader: FileReader,
}

impl Content {
    /// Opens a key. `display_path` is the name used in error messages.
    pub(crate) async fn open(
        client: &Client,
        name: KeyName<'_>,
        display_path: String,
    ) -> Result<Self> {
        let objects: &Objects = client.objects();
        let (info, reader) = objects.read_object(name).await?;
        let Some(reader) = reader else {
            return Err(CliError::NotAFile { key: display_path });
        };
        reader.will_read_to(info.data_size);
        Ok(Self {
            key: display_path,
            info,
            at: 0,
            reader,
        })
    }

    /// Returns the next buffers, or an empty list at the end.
    pub(crate) async fn next(&mut self) -> Result<Vec<Bytes>> {
        debug_assert!(
            self.at <= self.info.data_size,
            "read past the end of the key"
        );
        let want = (self.info.data_size - self.at).min(READ_SIZE);
        if want == 0 {
            return Ok(Vec::new());
        }
        let pieces = self.reader.read_pieces(self.at, want as usize).await?;
        if pieces.is_empty() {
            return Err(CliError::ShortRead {
                key: self.key.clone(),
                got: self.at,
                size: self.info.data_size,
            });
        }
        self.at += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
        Ok(pieces)
    }
}
