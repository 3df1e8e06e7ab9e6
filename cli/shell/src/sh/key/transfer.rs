//! `ozone sh key put`, `get` and `cat`. Content is streamed with bounded memory.

use std::io;
use std::path::Path;

use ozone_client::objects::NewKey;
use ozone_client::wire::version;
use tokio::fs::File;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::local::LocalTarget;
use super::{Get, Put, VersionTarget};
use crate::content::Content;
use crate::error::{CliError, Result};
use crate::output::progress;
use crate::shell::Shell;

pub(super) async fn put(put: Put, shell: &Shell<'_>) -> Result<()> {
    let address = put.target.address(shell).await?;
    let key = address.key()?;
    let replication = put.replication.or_configured(shell.config())?;
    let (source, size) = open(&put.file).await.map_err(CliError::local(&put.file))?;
    let objects = shell.client(&address).await?.objects();
    let new = NewKey {
        replication,
        if_generation: put.expected_generation,
        in_blocks: true,
        ..Default::default()
    };
    objects
        .put_key(key, progress::bar(size).wrap_async_read(source), new)
        .await?;
    Ok(())
}

pub(super) async fn get(get: Get, shell: &Shell<'_>) -> Result<()> {
    let address = get.target.address(shell).await?;
    let key = address.key()?;
    let target = LocalTarget::find(get.file, version::split(key.key).0, get.force).await?;
    let content = Content::open(shell.client(&address).await?, key, get.target.key.uri).await?;
    let failed = |error| CliError::local(target.path())(error);
    let bar = progress::bar(content.info.data_size);
    let write =
        async |file: &mut File| copy(content, &mut bar.wrap_async_write(file), failed).await;
    target.fill(write).await
}

pub(super) async fn cat(target: &VersionTarget, shell: &Shell<'_>) -> Result<()> {
    let address = target.address(shell).await?;
    let (key, client) = (address.key()?, shell.client(&address).await?);
    let content = Content::open(client, key, target.key.uri.clone()).await?;
    copy(content, &mut tokio::io::stdout(), CliError::Output).await
}

/// Returns a file and its size in bytes.
async fn open(path: &Path) -> io::Result<(File, u64)> {
    let file = File::open(path).await?;
    let metadata = file.metadata().await?;
    if metadata.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    Ok((file, metadata.len()))
}

/// Streams `content` to `out`. `failed` converts write errors.
async fn copy(
    mut content: Content,
    out: &mut (impl AsyncWrite + Unpin),
    failed: impl Fn(io::Error) -> CliError,
) -> Result<()> {
    loop {
        let pieces = content.next().await?;
        if pieces.is_empty() {
            return out.flush().await.map_err(failed);
        }
        for piece in pieces {
            out.write_all(&piece).await.map_err(&failed)?;
        }
    }
}
