//! `ozone sh key cp`, which shares the blocks of a key where it can, and `rewrite`.

use std::io;

use futures::{StreamExt, TryStreamExt, stream};
use ozone_client::Client;
use ozone_client::model::Redundancy;
use ozone_client::objects::{KeyName, NewCopy, NewKey};
use tokio_util::io::StreamReader;

use super::Target;
use crate::args::replication::ReplicationOptions;
use crate::content::Content;
use crate::error::{CliError, Result};
use crate::output::{print_stderr, progress};
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Cp {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "URI")]
    uri: String,
    /// The key to copy, or .snapshot/NAME/KEY
    from: String,
    /// The new key
    to: String,
    #[command(flatten)]
    replication: ReplicationOptions,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Rewrite {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    replication: ReplicationOptions,
}

/// Stores `content` as `to`, with its metadata and tags.
async fn store(client: &Client, content: Content, to: KeyName<'_>, new: NewKey) -> Result<()> {
    let original = content.info.clone();
    let bar = progress::bar(content.info.data_size);
    let pieces = stream::try_unfold(content, async |mut content: Content| {
        let pieces = content
            .next()
            .await
            .map_err(|error| io::Error::other(error.to_string()))?;
        Ok::<_, io::Error>(
            (!pieces.is_empty()).then(|| (stream::iter(pieces).map(Ok::<_, io::Error>), content)),
        )
    });
    let source = StreamReader::new(Box::pin(pieces.try_flatten()));
    client
        .objects()
        .put_copy(to, bar.wrap_async_read(source), new, &original)
        .await?;
    Ok(())
}

impl Cp {
    pub(super) async fn run(mut self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        self.from = shell.key_in(&address, &self.from).await?;
        self.to = shell.key_in(&address, &self.to).await?;
        let (from, to) = (
            address.key_in_bucket(&self.from)?,
            address.key_in_bucket(&self.to)?,
        );
        let new = NewKey {
            replication: self.replication.or_configured(shell.config())?,
            ..NewKey::default()
        };
        let client = shell.client(&address).await?;
        let content = Content::open(client, from, self.from.clone()).await?;
        let copy = NewCopy {
            replication: new.replication,
            if_absent: false,
            with_metadata: true,
        };
        let objects = client.objects().encrypting_like(content.info.encryption());
        if objects.share_key(from, to, copy).await? {
            return Ok(());
        }
        store(client, content, to, new).await
    }
}

impl Rewrite {
    /// Fails, and changes nothing, if the key changes meanwhile.
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let missing =
            || CliError::Argument("Replication type and config must be specified.".to_owned());
        let (key, replication) = (
            address.key()?,
            self.replication.explicit()?.ok_or_else(missing)?,
        );
        let client = shell.client(&address).await?;
        let content = Content::open(client, key, self.target.uri.clone()).await?;
        let info = &content.info;
        if Redundancy::of_key(info) == replication {
            print_stderr(&format!("Replication unchanged: {replication}"));
            return Ok(());
        }
        if info
            .inode
            .as_ref()
            .is_some_and(|inode| inode.row.as_ref().is_some_and(|row| row.nlink > 1))
        {
            let remedy = "has hard links, which would keep the old replication: use `key cp`";
            return Err(CliError::Argument(format!("{} {remedy}", self.target.uri)));
        }
        let new = NewKey {
            replication: Some(replication),
            if_generation: Some(info.update_id()),
            if_object: info.object_id,
            ..NewKey::default()
        };
        store(client, content, key, new).await
    }
}
