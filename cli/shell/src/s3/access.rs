//! The commands of `ozone s3` for further keys, temporary keys, canned ACLs and bucket policies.

use std::path::PathBuf;
use std::time::Duration;

use ozone_client::Client;
use ozone_client::model::KeyKind;
use ozone_client::objects::{AclTarget, KeyName, canned_acl};
use ozone_client::wire::om::ozone_obj::ObjectType;
use ozone_client::wire::om::{CreateS3KeyRequest, S3Key};
use ozone_common::units::parse_duration_with_unit;
use serde::Serialize;

use crate::args::address::Address;
use crate::error::{CliError, Result};
use crate::mount_path::{MountPath, Syntax};
use crate::output::json::Instant;
use crate::output::{Format, print_line};
use crate::s3::{OutputFormat, User, controls};

#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum AccessCommand {
    /// Create an additional access key for a user; its secret is shown only once
    #[command(name = "createkey", visible_alias = "create-key")]
    CreateKey {
        #[command(flatten)]
        user: User,
        /// Make the access key expire after this time. A key for up to 12h without --name or --id has a session token,
        /// and is not listed
        #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
        valid: Option<Duration>,
        /// Restrict the access key's permissions with the session policy in this JSON file
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        /// A name that describes the purpose of the access key
        #[arg(long)]
        name: Option<String>,
        /// Use this access key id instead of a generated one (administrators only)
        #[arg(long, conflicts_with = "console")]
        id: Option<String>,
        /// Take the secret from this file instead of generating it
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// Create a key for signing in to the console instead of S3; gateways cannot read its secret
        #[arg(long, conflicts_with_all = ["valid", "policy"])]
        console: bool,
        #[command(flatten)]
        output: OutputFormat,
    },
    /// List a user's access keys with their scope and last use, except keys that have a session token
    #[command(name = "listkeys", visible_alias = "list-keys")]
    ListKeys {
        #[command(flatten)]
        user: User,
        #[command(flatten)]
        format: Format,
    },
    /// Delete an access key, and the temporary keys that were obtained with it
    #[command(name = "deletekey", visible_alias = "delete-key")]
    DeleteKey {
        #[command(flatten)]
        user: User,
        access_id: String,
    },
    /// Replace the grants on a bucket or key by a canned ACL; `ozone sh bucket addacl` adds single grants
    #[command(name = "setacl", visible_alias = "set-acl")]
    SetAcl {
        #[command(flatten)]
        bucket: Bucket,
        /// A canned ACL: private, public-read, public-read-write or authenticated-read
        acl: String,
        /// Change the ACL of this object instead of the bucket
        #[arg(long)]
        key: Option<String>,
    },
    /// Replace the policy of a bucket
    #[command(name = "setpolicy", visible_alias = "set-policy")]
    SetPolicy {
        #[command(flatten)]
        bucket: Bucket,
        /// A JSON file
        file: PathBuf,
    },
    /// Print the policy of a bucket
    #[command(name = "getpolicy", visible_alias = "get-policy")]
    GetPolicy(Bucket),
    /// Remove the policy of a bucket
    #[command(name = "deletepolicy", visible_alias = "delete-policy")]
    DeletePolicy(Bucket),
    /// Show or change the public access block and the object ownership of a bucket
    Access {
        #[command(flatten)]
        bucket: Bucket,
        #[command(flatten)]
        changes: controls::Changes,
    },
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Bucket {
    /// An S3 bucket, or VOLUME/BUCKET
    bucket: String,
    /// OM service id
    #[arg(long = "om-service-id", value_name = "ID")]
    service: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KeyView {
    access_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    creation_time: Option<Instant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    creator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<Instant>,
    /// Precise to an hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_use_time: Option<Instant>,
    /// Without one, the key has all rights of its user.
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<serde_json::Value>,
}

impl From<S3Key> for KeyView {
    fn from(key: S3Key) -> Self {
        let time = |ms: Option<i64>| ms.map(|ms| Instant(ms.unsigned_abs()));
        Self {
            creation_time: time(key.created_ms),
            expiration_time: time(key.expires_ms),
            last_use_time: time(key.last_used_ms),
            policy: key
                .scope
                .map(|it| serde_json::from_str(&it).unwrap_or_else(|_| it.into())),
            access_id: key.access_id,
            name: key.name,
            creator: key.creator,
        }
    }
}

/// The longest life of a key with a session token.
const MAX_SESSION: Duration = Duration::from_secs(12 * 3600);

async fn read_secret(file: PathBuf) -> Result<String> {
    let text = tokio::fs::read_to_string(&file).await.map_err(|error| {
        CliError::Argument(format!(
            "cannot read the secret in {}: {error}",
            file.display()
        ))
    })?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

impl Bucket {
    /// Replaces a path in a mount, or `o3:///…`, by `VOLUME/BUCKET`.
    async fn resolve(&mut self, client: &Client) -> Result<()> {
        let address = match MountPath::find(&self.bucket, Syntax::Shell).await {
            Some(path) => Address::parse(&path.resolve(client).await?)?,
            None if self.bucket.starts_with("o3:///") => Address::parse(&self.bucket)?,
            None => return Ok(()),
        };
        // A volume alone would pass for an S3 bucket.
        let (volume, bucket) = address.bucket()?;
        self.bucket = format!("{volume}/{bucket}");
        Ok(())
    }

    fn names<'a>(&'a self, s3_volume: &'a str) -> (&'a str, &'a str) {
        let path = self.bucket.trim_matches('/');
        path.split_once('/').unwrap_or((s3_volume, path))
    }
}

async fn read_policy(file: PathBuf) -> Result<String> {
    let invalid = |reason| {
        CliError::Argument(format!(
            "cannot read the policy in {}: {reason}",
            file.display()
        ))
    };
    match tokio::fs::read_to_string(&file).await {
        Ok(text) if text.is_empty() => Err(invalid("the file is empty".to_owned())),
        read => read.map_err(|error| invalid(error.to_string())),
    }
}

async fn set_acl(
    client: &Client,
    volume: &str,
    bucket: &str,
    key: Option<&str>,
    acl: &str,
) -> Result<()> {
    if bucket.contains('/') {
        return Err(CliError::Argument(format!(
            "{bucket} is not a bucket: name a key with --key"
        )));
    }
    let unknown = || {
        CliError::Argument(format!(
            "the canned ACL {acl:?} is unknown: see `ozone s3 setacl --help`"
        ))
    };
    let entries = canned_acl(acl, key.is_some()).ok_or_else(unknown)?;
    let target = AclTarget {
        kind: key.map_or(ObjectType::Bucket, |_| ObjectType::Key),
        name: KeyName {
            volume,
            bucket,
            key: key.unwrap_or_default(),
        },
    };
    Ok(client
        .objects()
        .set_grants(target, entries, Some(acl))
        .await?)
}

impl AccessCommand {
    /// Returns the OM service that the command names.
    pub(crate) fn service(&self) -> Option<&str> {
        match self {
            Self::CreateKey { user, .. }
            | Self::ListKeys { user, .. }
            | Self::DeleteKey { user, .. } => user.service.as_deref(),
            Self::SetAcl { bucket, .. }
            | Self::SetPolicy { bucket, .. }
            | Self::Access { bucket, .. }
            | Self::GetPolicy(bucket)
            | Self::DeletePolicy(bucket) => bucket.service.as_deref(),
        }
    }

    pub(crate) async fn run(mut self, client: &Client, s3_volume: &str) -> Result<()> {
        if let Self::SetAcl { bucket, .. }
        | Self::SetPolicy { bucket, .. }
        | Self::Access { bucket, .. }
        | Self::GetPolicy(bucket)
        | Self::DeletePolicy(bucket) = &mut self
        {
            bucket.resolve(client).await?;
        }
        let objects = client.objects();
        match self {
            Self::CreateKey {
                user,
                valid,
                policy,
                name,
                id,
                secret_file,
                console,
                output,
            } => {
                let is_listed = name.is_some() || id.is_some() || secret_file.is_some();
                let session = valid.filter(|it| *it <= MAX_SESSION && !is_listed);
                let request = CreateS3KeyRequest {
                    user: user.name(client),
                    lifetime_seconds: session.and_then(|it| u32::try_from(it.as_secs()).ok()),
                    valid_seconds: valid.filter(|_| session.is_none()).map(|it| it.as_secs()),
                    name,
                    given_id: id,
                    given_secret: futures::future::OptionFuture::from(secret_file.map(read_secret))
                        .await
                        .transpose()?,
                    document: futures::future::OptionFuture::from(policy.map(read_policy))
                        .await
                        .transpose()?,
                    key: console.then(|| S3Key {
                        access_id: KeyKind::Console.prefix().to_owned(),
                        ..Default::default()
                    }),
                    ..Default::default()
                };
                let key = objects.accounts().create_s3_key(request).await?;
                output
                    .print(&key.access_id, key.secret(), key.session_token.as_deref())
                    .await
            }
            Self::ListKeys { user, format } => {
                let keys = objects.accounts().list_s3_keys(&user.name(client)).await?;
                format
                    .print(&keys.into_iter().map(KeyView::from).collect::<Vec<_>>())
                    .await
            }
            Self::DeleteKey { user, access_id } => Ok(objects
                .accounts()
                .delete_s3_key(&user.name(client), &access_id)
                .await?),
            Self::SetAcl { bucket, acl, key } => {
                let (volume, name) = bucket.names(s3_volume);
                set_acl(client, volume, name, key.as_deref(), &acl).await
            }
            Self::SetPolicy { bucket, file } => {
                let (volume, name) = bucket.names(s3_volume);
                Ok(objects
                    .set_bucket_policy(volume, name, &read_policy(file).await?)
                    .await?)
            }
            Self::Access { bucket, changes } => changes.run(objects, bucket.names(s3_volume)).await,
            Self::GetPolicy(bucket) => {
                let (volume, name) = bucket.names(s3_volume);
                let none = || {
                    CliError::Argument(format!(
                        "{volume}/{name} has no policy: set one with `ozone s3 setpolicy`"
                    ))
                };
                print_line(
                    objects
                        .bucket_policy(volume, name)
                        .await?
                        .document
                        .ok_or_else(none)?
                        .trim_end(),
                )
                .await
            }
            Self::DeletePolicy(bucket) => {
                let (volume, name) = bucket.names(s3_volume);
                Ok(objects.set_bucket_policy(volume, name, "").await?)
            }
        }
    }
}
