//! `ozone sh key checksum`: Hadoop's file checksums, computed from the content.

use clap::ValueEnum;
use md5::{Digest, Md5};
use ozone_common::checksum::RunningCrc;
use serde_json::json;

use super::Target;
use crate::content::Content;
use crate::error::Result;
use crate::output::print_json;
use crate::shell::Shell;

/// Apache Ozone's default of `ozone.client.bytes.per.checksum`.
const WINDOW: usize = 16 << 10;
/// The initial capacity of Hadoop's buffer for the digests of blocks.
const MIN_BUFFER: usize = 32;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Checksum {
    #[command(flatten)]
    target: Target,
    /// How the checksums of blocks are combined
    #[arg(short, long, default_value = "COMPOSITE_CRC")]
    combine_mode: CombineMode,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum CombineMode {
    /// The CRC-32 of the content
    #[value(name = "COMPOSITE_CRC")]
    CompositeCrc,
    /// A digest of the digests of full blocks, which depends on the block size
    #[value(name = "MD5MD5CRC")]
    Md5Md5Crc,
}

impl Checksum {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let (key, client) = (address.key()?, shell.client(&address).await?);
        let mut content = Content::open(client, key, self.target.uri.clone()).await?;
        let (algorithm, checksum) = match self.combine_mode {
            CombineMode::CompositeCrc if content.info.data_size > 0 => {
                composite_crc(&mut content).await?
            }
            // Without content, Ozone answers in this form in both modes.
            _ => md5_md5_crc(&mut content, client.config().block_size).await?,
        };
        print_json(&json!({
            "volumeName": key.volume,
            "bucketName": key.bucket,
            "name": key.key,
            "dataSize": content.info.data_size,
            "algorithm": algorithm,
            "checksum": checksum,
        }))
        .await
    }
}

async fn composite_crc(content: &mut Content) -> Result<(String, String)> {
    let mut crc = RunningCrc::ieee();
    while let pieces @ [_, ..] = &content.next().await?[..] {
        pieces.iter().for_each(|piece| crc.update(piece));
    }
    Ok(("COMPOSITE-CRC32".to_owned(), format!("{:08X}", crc.value())))
}

async fn md5_md5_crc(content: &mut Content, block_size: u64) -> Result<(String, String)> {
    let (mut crcs, mut unread) = (Vec::new(), Vec::new());
    while let pieces @ [_, ..] = &content.next().await?[..] {
        pieces
            .iter()
            .for_each(|piece| unread.extend_from_slice(piece));
        let whole = unread.len() - unread.len() % WINDOW;
        crcs.extend(unread.drain(..whole).as_slice().chunks(WINDOW).map(crc));
    }
    crcs.extend(unread.chunks(WINDOW).map(crc));
    let blocks = crcs.chunks((block_size as usize / WINDOW).max(1));
    let mut digests: Vec<u8> = blocks
        .flat_map(|block| Md5::digest(block.as_flattened()))
        .collect();
    // Hadoop digests its whole buffer, with the unused part.
    digests.resize(digests.len().next_power_of_two().max(MIN_BUFFER), 0);
    let digest = hex::encode_upper(Md5::digest(digests));
    let window = if crcs.is_empty() { 0 } else { WINDOW };
    Ok((
        format!("MD5-of-0MD5-of-{window}CRC32"),
        format!("{window:08X}{:016X}{digest}{:08X}", 0, 0),
    ))
}

fn crc(window: &[u8]) -> [u8; 4] {
    let mut crc = RunningCrc::ieee();
    crc.update(window);
    crc.value().to_be_bytes()
}
