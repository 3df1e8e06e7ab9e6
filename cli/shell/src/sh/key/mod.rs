//! `ozone sh key`.

mod checksum;
mod copy;
mod delete;
mod list;
mod local;
mod transfer;
mod versions;
mod view;

use std::path::PathBuf;

use clap::Subcommand;
use ozone_client::objects::{KeyName, Objects};
use ozone_client::proto::InodeKind;
use ozone_client::wire::om::ozone_obj::ObjectType;

use crate::args::address::Address;
use crate::args::replication::ReplicationOptions;
use crate::error::Result;
use crate::output::print_json;
use crate::sh::acl::AclCommand;
use crate::sh::object_lock::LockOptions;
use crate::sh::quota::QuotaCommand;
use crate::shell::Shell;
use versions::VersionTarget;
use view::KeyDetails;

/// Key commands.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum KeyCommand {
    /// Upload a local file as a key
    Put(Put),
    /// Download a key to a local file
    Get(Get),
    /// Print a key's content
    Cat(VersionTarget),
    /// Show a key as JSON
    Info(VersionTarget),
    /// List the keys of a bucket, or of each bucket of a volume, as a JSON array
    #[command(visible_alias = "ls")]
    List(list::List),
    /// Delete a key, or move it to the trash if the trash is enabled; with --version-id, delete that version permanently
    Delete {
        #[command(flatten)]
        target: VersionTarget,
        /// Delete the key even if it is under governance retention, and skip the trash
        #[arg(long)]
        bypass_governance: bool,
    },
    /// List the versions and delete markers of a key or a bucket, the newest first
    Versions(versions::Versions),
    /// Restore an older version of a key, by copying it to a new current version
    Restore(versions::Restore),
    /// Set the retention or the legal hold of a key
    Lock {
        #[command(flatten)]
        target: VersionTarget,
        #[command(flatten)]
        options: LockOptions,
    },
    /// Rename a key within its bucket
    Rename(Rename),
    /// Copy a key within its bucket, sharing its blocks if the replication is the same
    Cp(copy::Cp),
    /// Rewrite a key with another replication; fails if the key changes meanwhile
    Rewrite(copy::Rewrite),
    /// Read a key and print its checksum as JSON
    Checksum(checksum::Checksum),
    #[command(flatten)]
    Quota(QuotaCommand),
    #[command(flatten)]
    Acl(AclCommand),
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Target {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET/KEY
    #[arg(value_name = "URI")]
    uri: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Put {
    #[command(flatten)]
    target: Target,
    /// The file to upload
    file: PathBuf,
    #[command(flatten)]
    replication: ReplicationOptions,
    /// Replace the key only if `key info` still shows this generation
    #[arg(long, alias = "expectedGeneration", value_name = "N", value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    expected_generation: Option<u64>,
    /// Has no effect: every upload is streamed
    #[arg(long)]
    stream: bool,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Get {
    #[command(flatten)]
    target: VersionTarget,
    /// Destination file or directory
    file: PathBuf,
    /// Overwrite an existing file
    #[arg(short, long)]
    force: bool,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Rename {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "URI")]
    uri: String,
    /// Current key name
    from: String,
    /// New key name, or a directory to move the key into
    to: String,
}

impl KeyCommand {
    pub(crate) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        match self {
            Self::Put(put) => transfer::put(put, shell).await,
            Self::Get(get) => transfer::get(get, shell).await,
            Self::Cat(target) => transfer::cat(&target, shell).await,
            Self::Info(target) => target.info(shell).await,
            Self::List(list) => list.run(shell).await,
            Self::Delete {
                target,
                bypass_governance,
            } => delete::run(target, bypass_governance, shell).await,
            Self::Versions(versions) => versions.run(shell).await,
            Self::Restore(restore) => restore.run(shell).await,
            Self::Lock { target, options } => {
                let address = target.address(shell).await?;
                options
                    .apply(shell.client(&address).await?.objects(), address.key()?)
                    .await
            }
            Self::Rename(rename) => rename.run(shell).await,
            Self::Cp(cp) => cp.run(shell).await,
            Self::Rewrite(rewrite) => rewrite.run(shell).await,
            Self::Checksum(checksum) => checksum.run(shell).await,
            Self::Acl(acl) => acl.run(shell, ObjectType::Key).await,
            Self::Quota(quota) => quota.run(shell, |it| it.key().map(drop)).await,
        }
    }
}

impl Target {
    /// Parses the address. `.` and `..` are resolved in a tree, and are ordinary characters in an object store.
    async fn address(&self, shell: &Shell<'_>) -> Result<Address> {
        let address = shell.address(&self.uri).await?;
        let key = address.key()?;
        if !key.key.split('/').any(|name| name == "." || name == "..") {
            return Ok(address);
        }
        let objects = shell.client(&address).await?.objects();
        match objects
            .bucket_dir(key.volume, key.bucket)
            .await?
            .is_object_store()
        {
            true => Ok(address),
            false => address.without_dots(),
        }
    }
}

impl VersionTarget {
    async fn info(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.address(shell).await?;
        let key = address.key()?;
        let objects = shell.client(&address).await?.objects();
        let info = objects.key_info(key).await?;
        print_json(&KeyDetails::from(info)).await
    }
}

impl Rename {
    async fn run(mut self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        self.from = shell.key_in(&address, &self.from).await?;
        self.to = shell.key_in(&address, &self.to).await?;
        let from = address.key_in_bucket(&self.from)?;
        let objects = shell.client(&address).await?.objects();
        if self.to.is_empty()
            || is_directory(
                objects,
                KeyName {
                    key: &self.to,
                    ..from
                },
            )
            .await
        {
            return self.move_into_directory(objects, from).await;
        }
        Ok(objects.rename_key(from, &self.to).await?)
    }

    /// The empty name stands for the bucket's root. A key that is already in the directory stays there.
    async fn move_into_directory(&self, objects: &Objects, from: KeyName<'_>) -> Result<()> {
        let path = self.from.trim_matches('/');
        let name = path.rsplit('/').next().unwrap_or(path);
        let to = format!("{}/{name}", self.to.trim_matches('/'));
        match to.trim_start_matches('/') {
            to if to == path => Ok(objects.key_info(from).await.map(drop)?),
            to => Ok(objects.rename_key(from, to).await?),
        }
    }
}

/// If the lookup fails, so does the rename, or it finds the name free.
async fn is_directory(objects: &Objects, key: KeyName<'_>) -> bool {
    let row = objects
        .key_info(key)
        .await
        .ok()
        .and_then(|info| info.inode?.row);
    row.is_some_and(|row| row.kind() == InodeKind::Directory)
}
