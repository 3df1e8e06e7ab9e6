//! `-text`: prints a file, decompressing it if necessary.

use async_compression::tokio::bufread::{BzDecoder, GzipDecoder, ZlibDecoder};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::error::{FsError, Result};
use super::filesystem::Source;
use super::item::Item;
use super::run::Run;
use super::show::{CAT, print, read};

/// Size of the input buffer, in bytes.
const BUFFER_SIZE: usize = 1 << 16;
/// Magic numbers of the formats that Hadoop's `-text` decodes.
const GZIP: &[u8] = &[0x1f, 0x8b];
const SEQUENCE: &[u8] = b"SEQ";
const AVRO: &[u8] = b"Obj";

/// Prints files as text.
pub(super) async fn text(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = CAT.parse(words)?;
    let work = async |run: &mut Run<'_>, item: Item| {
        item.check_not_directory()?;
        let source = decoded(read(&item, 0).await?, &item).await?;
        print(run, source, &item).await
    };
    run.each(&args.arguments, work).await
}

/// Selects a decoder as Hadoop does: by magic number first, then by file extension.
async fn decoded(source: Source, item: &Item) -> Result<Source> {
    let mut source = BufReader::with_capacity(BUFFER_SIZE, source);
    let magic = source.fill_buf().await;
    let magic = magic.map_err(|error| FsError::path(&item.text, error.to_string()))?;
    let refused = |kind: &str| {
        let reason = format!("cannot decode {kind}; use -cat to print the raw bytes");
        Err(FsError::path(&item.text, reason))
    };
    if magic.starts_with(GZIP) {
        let mut decoder = GzipDecoder::new(source);
        decoder.multiple_members(true);
        return Ok(Box::pin(decoder));
    }
    if magic.starts_with(SEQUENCE) {
        return refused("sequence files");
    }
    if magic.starts_with(AVRO) {
        return refused("Avro files");
    }
    let extension = item
        .text
        .rsplit_once('.')
        .map_or("", |(_, extension)| extension);
    match extension {
        "bz2" => {
            let mut decoder = BzDecoder::new(source);
            decoder.multiple_members(true);
            Ok(Box::pin(decoder))
        }
        "deflate" => Ok(Box::pin(ZlibDecoder::new(source))),
        "zst" | "lz4" | "snappy" => refused("this compression format"),
        _ => Ok(Box::pin(source)),
    }
}
