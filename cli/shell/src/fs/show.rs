//! `-cat`, `-head`, `-tail`, `-checksum`.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::error::{FsError, Result};
use super::filesystem::{FileSystem, Source};
use super::item::Item;
use super::options::{ANY, CommandFormat};
use super::run::Run;

pub(super) const CAT: CommandFormat = CommandFormat::new(&["ignoreCrc"], (1, ANY));
const HEAD: CommandFormat = CommandFormat::new(&[], (1, 1));
const TAIL: CommandFormat = CommandFormat {
    flags: &["f"],
    values: &["s"],
    arguments: (1, 1),
};
const CHECKSUM: CommandFormat = CommandFormat::new(&["v"], (1, ANY));
/// Bytes that `-head` and `-tail` print.
const HEAD_TAIL_BYTES: u64 = 1024;
/// The default poll interval of `-tail -f`.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn cat(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = CAT.parse(words)?;
    let work = async |run: &mut Run<'_>, item: Item| {
        item.check_not_directory()?;
        let source = read(&item, 0).await?;
        print(run, source, &item).await
    };
    run.each(&args.arguments, work).await
}

/// Prints the first kilobyte of a file.
pub(super) async fn head(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = HEAD.parse(words)?;
    let work = async |run: &mut Run<'_>, item: Item| {
        item.check_not_directory()?;
        let source = read(&item, 0).await?;
        print(run, Box::pin(source.take(HEAD_TAIL_BYTES)), &item).await
    };
    run.each(&args.arguments, work).await
}

/// Prints the last kilobyte of a file. With `-f`, keeps printing appended data.
pub(super) async fn tail(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = TAIL.parse(words)?;
    let follow = args.has("f");
    let pause = match args.value("s") {
        None => POLL_INTERVAL,
        Some(ms) => match ms.parse() {
            Ok(ms) => Duration::from_millis(ms),
            Err(_) => return Err(FsError::Argument(format!("For input string: \"{ms}\""))),
        },
    };
    let work = async |run: &mut Run<'_>, mut item: Item| {
        item.check_not_directory()?;
        let mut at = item.status()?.length.saturating_sub(HEAD_TAIL_BYTES);
        loop {
            let end = item.status()?.length;
            if end > at {
                let source = read(&item, at).await?;
                print(run, Box::pin(source.take(end - at)), &item).await?;
            }
            if !follow {
                return Ok(());
            }
            at = end;
            tokio::time::sleep(pause).await;
            item.refresh().await?;
            if item.status()?.length < at {
                // The file was truncated: start over, as tail(1) does.
                at = 0;
            }
        }
    };
    run.each(&args.arguments, work).await
}

/// Prints the checksums of files.
pub(super) async fn checksum(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = CHECKSUM.parse(words)?;
    let verbose = args.has("v");
    let work = async |run: &mut Run<'_>, item: Item| {
        item.check_not_directory()?;
        let FileSystem::Cluster(cluster) = &*item.system else {
            return run.line(&format!("{}\tNONE\t", item.text)).await;
        };
        let failed = |error: ozone_client::ofs::OfsError| {
            super::error::BackendError::from(error).at(&item.text)
        };
        let path = cluster.path(&item.path).map_err(failed)?;
        let sum = cluster
            .ofs
            .checksum(&path, ozone_client::ofs::CrcKind::Crc32)
            .await
            .map_err(failed)?;
        let hex = hex::encode(sum.bytes);
        let block = match verbose {
            true => format!("\tBlockSize={}", item.status()?.block_size),
            false => String::new(),
        };
        run.line(&format!("{}\t{}\t{hex}{block}", item.text, sum.algorithm))
            .await
    };
    run.each(&args.arguments, work).await
}

pub(super) async fn read(item: &Item, offset: u64) -> Result<Source> {
    let source = item.system.read(&item.path, offset).await;
    source.map_err(|error| error.at(&item.text))
}

/// Streams `source` to stdout.
pub(super) async fn print(run: &mut Run<'_>, mut source: Source, item: &Item) -> Result<()> {
    run.flush().await?;
    let mut out = tokio::io::stdout();
    let mut buffer = vec![0; 1 << 20];
    loop {
        let got = source.read(&mut buffer).await;
        let got = got.map_err(|error| FsError::path(&item.text, error.to_string()))?;
        if got == 0 {
            return out.flush().await.map_err(FsError::Output);
        }
        let printed = out.write_all(&buffer[..got]).await;
        printed.map_err(FsError::Output)?;
    }
}
