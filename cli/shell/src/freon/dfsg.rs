//! `ozone freon dfsg`: writes files below an `ofs://` path.

use std::sync::Arc;

use ozone_client::objects::NewKey;
use ozone_common::units::parse_size;

use super::TargetBucket;
use super::content::{Repeated, TEXT_LENGTH};
use super::ockg::ensure_bucket;
use super::runner::RunOptions;
use crate::args::address::Address;
use crate::error::{CliError, Result};
use crate::mount_path::{MountPath, Syntax};
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Dfsg {
    #[command(flatten)]
    run: RunOptions,
    /// ofs://[HOST[:PORT]]/VOLUME/BUCKET[/DIRECTORY], or a path in a mount
    #[arg(short = 'r', long, visible_alias = "rpath")]
    path: String,
    /// Size of each file, such as 10KB
    #[arg(short, long, default_value = "10KB", value_parser = parse_size)]
    size: u64,
}

impl Dfsg {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let invalid = || {
            CliError::Argument(format!(
                "invalid --path {}: use ofs://HOST/VOLUME/BUCKET",
                self.path
            ))
        };
        let path = match MountPath::find(&self.path, Syntax::Shell).await {
            Some(local) => {
                local
                    .resolve(Box::pin(shell.client(&Address::default())).await?)
                    .await?
            }
            None => self
                .path
                .strip_prefix("ofs://")
                .ok_or_else(invalid)?
                .to_owned(),
        };
        let [host, volume, bucket, directory @ ..] =
            &path.trim_end_matches('/').split('/').collect::<Vec<_>>()[..]
        else {
            return Err(invalid());
        };
        let target = TargetBucket {
            volume: (*volume).to_owned(),
            bucket: (*bucket).to_owned(),
            om_service_id: None,
        };
        let client = shell
            .client(&Address::parse(&format!("o3://{host}/"))?)
            .await?;
        ensure_bucket(client.objects(), &target).await?;
        let prefix = [directory, &[&self.run.prefix()]].concat().join("/");
        let content = Repeated::random(TEXT_LENGTH, self.size);
        let shared = Arc::new((client.clone(), target));
        let create = move |number| {
            let (shared, key, content) = (
                shared.clone(),
                format!("{prefix}/{number}"),
                content.clone(),
            );
            async move {
                let (client, target) = &*shared;
                Ok(client
                    .objects()
                    .put_key(target.key(&key), content, NewKey::default())
                    .await?)
            }
        };
        self.run.run("file-create", create).await?.conclude()
    }
}
