//! `ozone policy`.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use ozone_client::Objects;
use ozone_client::objects::NewBucket;
use ozone_common::names::validate_bucket_name;
use ozone_config::Config;
use ozone_proto::identity::Holder;
use ozone_proto::identity::holder::Kind;
use ozone_proto::om::Status;
use serde_json::json;

use super::{S3_VOLUME_KEY, connect, listed};
use crate::output;

/// The actions of the users of a shared bucket. They can neither change its rights nor destroy versions.
const SHARED_ACTIONS: [&str; 13] = [
    "s3:ListBucket",
    "s3:ListBucketVersions",
    "s3:ListBucketMultipartUploads",
    "s3:GetObject",
    "s3:GetObjectVersion",
    "s3:GetObjectAttributes",
    "s3:GetObjectTagging",
    "s3:PutObject",
    "s3:PutObjectTagging",
    "s3:DeleteObject",
    "s3:DeleteObjectTagging",
    "s3:AbortMultipartUpload",
    "s3:ListMultipartUploadParts",
];

#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// Creates or replaces a named policy. It has the form of an IAM policy, without a Principal.
    Set {
        /// Name of the policy.
        name: String,
        /// A JSON file.
        file: PathBuf,
        /// The volume of the buckets that the policy names. Default: the volume of the policy that it replaces, or the
        /// S3 volume.
        #[arg(long)]
        volume: Option<String>,
    },
    /// Prints the document of a policy.
    Show {
        /// Name of the policy.
        name: String,
    },
    /// Lists the policies, with the users, groups and roles to which they are attached.
    List {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Attaches a policy to a user, a group or a role.
    Attach(Attachment),
    /// Detaches a policy from a user, a group or a role.
    Detach(Attachment),
    /// Removes a policy that is not attached to anyone.
    Remove {
        /// Name of the policy.
        name: String,
    },
}

#[derive(Args)]
#[command(group(ArgGroup::new("holder").required(true).args(["user", "group", "role"])))]
pub(crate) struct Attachment {
    /// Name of the policy.
    name: String,
    /// Name of a user.
    #[arg(long)]
    user: Option<String>,
    /// Name of a group.
    #[arg(long)]
    group: Option<String>,
    /// Name of a role.
    #[arg(long)]
    role: Option<String>,
}

impl Attachment {
    async fn change(self, remove: bool, objects: &Objects) -> Result<()> {
        let all = [
            (Kind::User, self.user),
            (Kind::Group, self.group),
            (Kind::Role, self.role),
        ];
        let holder = all
            .into_iter()
            .find_map(|(kind, name)| Some(Holder::new(kind, &name?)));
        let holder = holder.context("name a user, a group or a role")?;
        objects
            .accounts()
            .attach_policy(&self.name, holder.clone(), remove)
            .await?;
        let verb = if remove { "no longer has" } else { "has" };
        output::line(format_args!(
            "The {holder} {verb} the policy {}.",
            self.name
        ))
    }
}

pub(crate) async fn run(command: PolicyCommand, config: Config) -> Result<()> {
    let client = connect(&config).await?;
    let objects = client.objects();
    match command {
        PolicyCommand::Set { name, file, volume } => {
            let document = tokio::fs::read_to_string(&file).await;
            let document = document
                .with_context(|| format!("cannot read the policy in {}", file.display()))?;
            let old = objects
                .accounts()
                .info_policy(&name)
                .await?
                .and_then(|it| it.row);
            let volume = match volume.or(old.map(|it| it.volume)) {
                Some(volume) => volume,
                None => config.get_str(S3_VOLUME_KEY)?.to_owned(),
            };
            objects
                .accounts()
                .set_policy(&name, &volume, &document, false)
                .await?;
            output::line(format_args!(
                "Stored the policy {name}, for the buckets of /{volume}."
            ))
        }
        PolicyCommand::Show { name } => {
            let row = objects
                .accounts()
                .info_policy(&name)
                .await?
                .and_then(|it| it.row);
            let row = row
                .with_context(|| format!("there is no policy '{name}': see `ozone policy list`"))?;
            output::line(row.document.trim_end())
        }
        PolicyCommand::List { json } => {
            let (mut rows, mut values) = (Vec::new(), Vec::new());
            for policy in objects.accounts().list_policies().await? {
                let volume = policy.row.unwrap_or_default().volume;
                let holders = Vec::from_iter(policy.holders.iter().map(Holder::to_string));
                values.push(json!({ "name": policy.name, "volume": volume, "holders": holders }));
                rows.push([policy.name, volume, listed(&holders)]);
            }
            let text = output::table(["NAME", "VOLUME", "ATTACHED TO"], 0, rows);
            output::either(json, json!({ "policies": values }), text)
        }
        PolicyCommand::Attach(attachment) => attachment.change(false, objects).await,
        PolicyCommand::Detach(attachment) => attachment.change(true, objects).await,
        PolicyCommand::Remove { name } => {
            objects.accounts().remove_policy(&name).await?;
            output::line(format_args!("Removed the policy {name}."))
        }
    }
}

/// Lets `holder` read and write `bucket`, which is created if needed. Returns a sentence that says so.
pub(super) async fn share(
    bucket: Option<&str>,
    holder: Holder,
    objects: &Objects,
    config: &Config,
) -> Result<String> {
    let Some(bucket) = bucket else {
        return Ok(String::new());
    };
    validate_bucket_name(bucket, true)?;
    let volume = config.get_str(S3_VOLUME_KEY)?;
    objects.accounts().ensure_s3_volume(volume).await?;
    let private = NewBucket {
        acls: Some(Vec::new()),
        ..Default::default()
    };
    let mut note = String::new();
    match objects.create_bucket(volume, bucket, private).await {
        Err(error) if error.om_status() == Some(Status::BucketAlreadyExists) => {
            let info = objects.bucket_properties(volume, bucket).await?;
            ensure!(
                info.source_bucket().is_empty(),
                "{bucket} is a link: attach a policy about its source instead"
            );
            note = format!(
                " That bucket already existed, and its owner {} controls it.",
                info.owner()
            );
        }
        created => created?,
    }
    let resources = [
        format!("arn:aws:s3:::{bucket}"),
        format!("arn:aws:s3:::{bucket}/*"),
    ];
    let statement = json!({ "Effect": "Allow", "Action": SHARED_ACTIONS, "Resource": resources });
    let document = json!({ "Version": "2012-10-17", "Statement": [statement] });
    // By this name, the OM keeps a later bucket from inheriting the policy.
    let name = format!("share-{bucket}");
    objects
        .accounts()
        .set_policy(&name, volume, &format!("{document:#}"), true)
        .await?;
    objects
        .accounts()
        .attach_policy(&name, holder, false)
        .await?;
    Ok(format!(
        " The policy {name} lets it read and write s3://{bucket}.{note}"
    ))
}
