//! `-appendToFile`, `-getmerge`: file concatenation.

use bytes::BytesMut;
use futures::StreamExt;
use ozone_client::ofs::{Kind, OfsError};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::copy::check_not_aliased;
use super::error::{BackendError, FsError, Result};
use super::filesystem::{FileSystem, Source};
use super::item::Item;
use super::local;
use super::options::{ANY, CommandFormat};
use super::run::{Run, Step, Walk};

const APPEND: CommandFormat = CommandFormat::new(&["n"], (1, ANY));
const GETMERGE: CommandFormat = CommandFormat::new(&["nl", "skip-empty-file"], (2, ANY));
/// Bytes per read.
const BUFFER_SIZE: usize = 1 << 20;

/// Appends local files or standard input to a file, creating it if it is missing. Refuses the file itself as a source, which
/// would grow as fast as it is read.
pub(super) async fn append(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let mut args = APPEND.parse(words)?;
    let to = match args.arguments.pop() {
        Some(to) if !args.arguments.is_empty() => to,
        _ => return Err(FsError::Other("missing destination argument".to_owned())),
    };
    let to = run.resolver.destination(&to).await?;
    let mut sources: Vec<(String, Source)> = Vec::new();
    for text in &args.arguments {
        if text == "-" && args.arguments.len() > 1 {
            let text = "stdin (-) must be the sole input argument when present";
            return Err(FsError::Other(text.to_owned()));
        }
        let source: Source = match text.as_str() {
            "-" => {
                if let Ok(from) = run.resolver.local("/dev/stdin").await {
                    check_not_aliased(&from, &to).await?;
                }
                Box::pin(tokio::io::stdin())
            }
            text => {
                let from = run.resolver.local(text).await?;
                from.status()?;
                check_not_aliased(&from, &to).await?;
                let failed = |error: std::io::Error| BackendError::from(error).at(text);
                Box::pin(local::read(&from.path, 0).await.map_err(failed)?)
            }
        };
        sources.push((text.clone(), source));
    }
    if !to.exists() {
        if !to.parent_exists().await? {
            return Err(to.missing_with_uri());
        }
        let created = to
            .system
            .write(&to.path, Box::pin(tokio::io::empty()), false);
        created.await.map_err(|error| error.at(&to.text))?;
    }
    match &*to.system {
        FileSystem::Cluster(cluster) => {
            let failed = |error: OfsError| BackendError::from(error).at(&to.text);
            let path = cluster.path(&to.path).map_err(failed)?;
            let mut file = cluster.ofs.append(&path).await.map_err(failed)?;
            for (text, mut source) in sources {
                while let Some(data) = next(&text, &mut source).await? {
                    let written = file.upload().write(data.freeze()).await;
                    written.map_err(|error| failed(error.into()))?;
                }
            }
            file.close().await.map_err(failed)
        }
        FileSystem::Local => append_local(&to, sources).await,
    }
}

/// Always fails, as in Apache Ozone.
pub(super) fn concat() -> Result<()> {
    let text = "Dest filesystem 'ofs' doesn't support concat: use -appendToFile";
    Err(FsError::Other(text.to_owned()))
}

async fn next(text: &str, source: &mut Source) -> Result<Option<BytesMut>> {
    let mut data = BytesMut::with_capacity(BUFFER_SIZE);
    let got = source.read_buf(&mut data).await;
    let got = got.map_err(|error| FsError::path(text, error.to_string()))?;
    Ok((got > 0).then_some(data))
}

async fn append_local(to: &Item, sources: Vec<(String, Source)>) -> Result<()> {
    let failed = |error: std::io::Error| BackendError::from(error).at(&to.text);
    let mut file = tokio::fs::OpenOptions::new()
        .write(true)
        .open(&to.path)
        .await
        .map_err(failed)?;
    file.seek(std::io::SeekFrom::End(0)).await.map_err(failed)?;
    for (text, mut source) in sources {
        while let Some(data) = next(&text, &mut source).await? {
            file.write_all(&data).await.map_err(failed)?;
        }
    }
    file.flush().await.map_err(failed)
}

/// Concatenates files into one local file. The files of a directory are taken in name order.
pub(super) async fn getmerge(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let mut args = GETMERGE.parse(words)?;
    let to = args.arguments.pop().unwrap_or_default();
    let to = run.resolver.local(&to).await?;
    let mut files: Vec<Item> = Vec::new();
    run.each(&args.arguments, async |_, item| {
        let mut found = files_of(item).await?;
        files.append(&mut found);
        Ok(())
    })
    .await?;
    if run.failed() {
        return Ok(());
    }
    if args.has("skip-empty-file") {
        files.retain(|file| file.status.as_ref().is_some_and(|status| status.length > 0));
    }
    let newline = args.has("nl");
    let parts = futures::stream::iter(files).then(move |file| part(file, newline));
    let whole = tokio_util::io::StreamReader::new(Box::pin(parts.flat_map(|part| part)));
    let written = to.system.write(&to.path, Box::pin(whole), true).await;
    written.map_err(|error| error.at(&to.text))
}

/// Returns the regular files in a directory, or the item itself if it is not a directory.
async fn files_of(item: Item) -> Result<Vec<Item>> {
    if !item.is_directory() {
        return Ok(vec![item]);
    }
    let mut walk = Walk::default();
    walk.enter(item).await?;
    let mut files = Vec::new();
    while let Some(Step::Entry(entry)) = walk.next().await? {
        let kind = entry.status.as_ref().map(|status| status.kind);
        if kind == Some(Kind::File) {
            files.push(entry);
        }
    }
    Ok(files)
}

type Part = futures::stream::BoxStream<'static, std::io::Result<bytes::Bytes>>;

/// Streams a file's content, optionally followed by a newline.
async fn part(file: Item, newline: bool) -> Part {
    let source = match file.system.read(&file.path, 0).await {
        Ok(source) => source,
        Err(error) => {
            let error = std::io::Error::other(error.at(&file.text).to_string());
            return futures::stream::once(async { Err(error) }).boxed();
        }
    };
    let bytes = tokio_util::io::ReaderStream::with_capacity(source, BUFFER_SIZE);
    let end = newline.then(|| Ok(bytes::Bytes::from_static(b"\n")));
    bytes.chain(futures::stream::iter(end)).boxed()
}
