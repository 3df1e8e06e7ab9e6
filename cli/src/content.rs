//! Reads the content of a key sequentially.

use bytes::Bytes;
use ozone_client::objects::KeyName;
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
    /// `None` for a directory.
    reader: Option<FileReader>,
}

impl Content {
    /// Opens a key, which may be a directory: that has no bytes. `display_path` is the name used in error messages.
    pub(crate) async fn open_any(
        client: &Client,
        name: KeyName<'_>,
        display_path: String,
    ) -> Result<Self> {
        let (info, reader) = client.objects().read_object(name).await?;
        Ok(Self {
            key: display_path,
            info,
            at: 0,
            reader,
        })
    }

    /// Like [`open_any`](Self::open_any), but refuses a directory, whose empty copy would pass for a copy of its files.
    pub(crate) async fn open(
        client: &Client,
        name: KeyName<'_>,
        display_path: String,
    ) -> Result<Self> {
        let content = Self::open_any(client, name, display_path).await?;
        match content.reader {
            Some(_) => Ok(content),
            None => Err(CliError::NotAFile { key: content.key }),
        }
    }

    /// Returns the next buffers, or an empty list at the end.
    pub(crate) async fn next(&mut self) -> Result<Vec<Bytes>> {
        debug_assert!(
            self.at <= self.info.data_size,
            "read past the end of the key"
        );
        let want = (self.info.data_size - self.at).min(READ_SIZE);
        let Some(reader) = self.reader.as_mut().filter(|_| want > 0) else {
            return Ok(Vec::new());
        };
        let pieces = reader.read_pieces(self.at, want as usize).await?;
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
