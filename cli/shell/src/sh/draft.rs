//! `ozone sh draft`.

use ozone_client::proto::KeptDraft;
use serde::Serialize;

use crate::args::address::Address;
use crate::error::{CliError, Result};
use crate::output::Format;
use crate::output::json::Instant;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum DraftCommand {
    /// List your abandoned unpublished objects (drafts); the bucket's owner sees those of all users
    #[command(visible_alias = "ls")]
    List {
        /// [o3://HOST[:PORT]/]VOLUME/BUCKET[/PREFIX]
        #[arg(value_name = "URI")]
        uri: String,
        #[command(flatten)]
        format: Format,
    },
    /// Publish an abandoned draft, so that it becomes a normal object
    Recover {
        #[command(flatten)]
        draft: Target,
        /// Publish the draft under this unused key of the same bucket
        #[arg(long, value_name = "KEY")]
        to: Option<String>,
    },
    /// Delete an abandoned draft; the published object with the same key is not changed
    Delete(Target),
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Target {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET/KEY
    #[arg(value_name = "URI")]
    uri: String,
    /// The id in `draft list`, if the key has several drafts
    #[arg(long)]
    id: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct DraftView<'a> {
    name: &'a str,
    id: u64,
    data_size: u64,
    owner: &'a str,
    set_aside: bool,
    since: Instant,
}

impl<'a> From<&'a KeptDraft> for DraftView<'a> {
    fn from(draft: &'a KeptDraft) -> Self {
        Self {
            name: &draft.key,
            id: draft.id,
            data_size: draft.size,
            owner: &draft.owner,
            set_aside: draft.is_set_aside,
            since: Instant(draft.since_ms.unsigned_abs()),
        }
    }
}

impl DraftCommand {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let (Self::List { uri, .. }
        | Self::Recover {
            draft: Target { uri, .. },
            ..
        }
        | Self::Delete(Target { uri, .. })) = &self;
        let address = shell.address(uri).await?;
        let name = address.parts();
        let bucket = match name.key {
            "" => address.bucket()?,
            _ => (name.volume, name.bucket),
        };
        let client = shell.client(&address).await?;
        let namespace = client.namespace();
        let drafts = namespace
            .list_drafts(name.volume, name.bucket, name.key)
            .await?;
        match self {
            Self::List { format, .. } => {
                let mut listing = format.listing();
                listing
                    .print(Vec::from_iter(drafts.iter().map(DraftView::from)))
                    .await?;
                listing.end().await
            }
            Self::Recover { draft, to } => {
                let (draft, to) = (
                    draft.choose(&address, drafts)?,
                    to.as_deref().unwrap_or(name.key),
                );
                Ok(namespace.recover_draft(bucket, &draft, to).await?)
            }
            Self::Delete(draft) => Ok(namespace
                .delete_draft(bucket, &draft.choose(&address, drafts)?)
                .await?),
        }
    }
}

impl Target {
    fn choose(&self, address: &Address, mut drafts: Vec<KeptDraft>) -> Result<KeptDraft> {
        let key = address.key()?.key;
        drafts.retain(|it| it.key == key && self.id.is_none_or(|id| id == it.id));
        let problem = match (drafts.pop(), drafts.is_empty()) {
            (Some(draft), true) => return Ok(draft),
            (Some(_), false) => {
                "several abandoned drafts: choose one of `ozone sh draft list` with --id"
            }
            (None, _) => {
                "no such abandoned draft of this user: see `ozone sh draft list`. If the writer's host is down, run `ozone client evict` first"
            }
        };
        Err(CliError::Argument(format!("{key} has {problem}")))
    }
}
