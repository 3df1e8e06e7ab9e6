//! `getacl`, `addacl`, `removeacl` and `setacl` of volumes, buckets, keys and prefixes, with Apache Ozone's output.

use ozone_client::native_acl::AclEdit;
use ozone_client::objects::{AclTarget, KeyName};
use ozone_client::proto::AclEntry;
use ozone_client::wire::om::OzoneAclInfo;
use ozone_client::wire::om::ozone_obj::ObjectType;
use serde::Serialize;

use crate::error::Result;
use crate::output::{print_json, print_line};
use crate::shell::Shell;

/// The ACL commands of one kind of object.
#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum AclCommand {
    /// Show the ACL
    Getacl {
        #[command(flatten)]
        object: Object,
        /// Print JSON (the default)
        #[arg(long, overrides_with = "no_json")]
        json: bool,
        /// Print the entries in the format that --acls accepts
        #[arg(long)]
        no_json: bool,
        /// For a bucket link: show the ACL of its source
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false)]
        source: bool,
    },
    /// Add permissions to the ACL
    Addacl(Change),
    /// Remove permissions from the ACL
    Removeacl(Change),
    /// Replace the ACL
    Setacl(Change),
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Object {
    /// [o3://HOST[:PORT]/]VOLUME[/BUCKET[/KEY]]; a prefix ends with a slash
    #[arg(value_name = "URI")]
    uri: String,
    /// Has no effect: S3 buckets are those of the volume s3v
    #[arg(short, long, value_parser = ["OZONE", "S3"], ignore_case = true)]
    store: Option<String>,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Change {
    #[command(flatten)]
    object: Object,
    /// TYPE:NAME:RIGHTS[SCOPE], separated by commas, such as user:bilbo:rw,group:staff:rl[DEFAULT]. Types: user, group,
    /// world, anonymous, ip. Permissions: r read, w write, c create, l list, d delete, x read the ACL, y write the ACL,
    /// a all, n none
    #[arg(
        short,
        long,
        visible_alias = "acl",
        required = true,
        value_delimiter = ','
    )]
    acls: Vec<AclEntry>,
}

impl AclCommand {
    pub(crate) async fn run(self, shell: &Shell<'_>, kind: ObjectType) -> Result<()> {
        let (Self::Getacl { object, .. }
        | Self::Addacl(Change { object, .. })
        | Self::Removeacl(Change { object, .. })
        | Self::Setacl(Change { object, .. })) = &self;
        let address = shell.address(&object.uri).await?;
        match kind {
            ObjectType::Volume => address.volume().map(drop),
            ObjectType::Bucket => address.bucket().map(drop),
            ObjectType::Key | ObjectType::Prefix => address.key().map(drop),
        }?;
        let objects = shell.client(&address).await?.objects();
        let target = AclTarget {
            kind,
            name: address.parts(),
        };
        let (change, adds) = match self {
            Self::Getacl {
                no_json, source, ..
            } => {
                let options = ShowOptions {
                    as_text: no_json,
                    of_source: source,
                };
                return show(objects, target, options).await;
            }
            Self::Setacl(change) => {
                objects.edit_acl(target, AclEdit::Set(&change.acls)).await?;
                return print_line("ACLs set successfully.").await;
            }
            Self::Addacl(change) => (change, true),
            Self::Removeacl(change) => (change, false),
        };
        for entry in &change.acls {
            let edit = if adds {
                AclEdit::Add(entry)
            } else {
                AclEdit::Remove(entry)
            };
            let outcome = match (adds, objects.edit_acl(target, edit).await?) {
                (true, true) => "added successfully",
                (true, false) => "already exists",
                (false, true) => "removed successfully",
                (false, false) => "doesn't exist",
            };
            print_line(&format!("ACL {entry} {outcome}.")).await?;
        }
        Ok(())
    }
}

struct ShowOptions {
    as_text: bool,
    /// Whether a bucket link stands for its source.
    of_source: bool,
}

async fn show(
    objects: &ozone_client::Objects,
    target: AclTarget<'_>,
    ShowOptions { as_text, of_source }: ShowOptions,
) -> Result<()> {
    let (mut volume, mut bucket) = (target.name.volume.to_owned(), target.name.bucket.to_owned());
    if of_source && target.kind == ObjectType::Bucket {
        (volume, bucket) = objects.resolve_bucket(&volume, &bucket).await?;
    }
    let name = KeyName {
        volume: &volume,
        bucket: &bucket,
        key: target.name.key,
    };
    let (entries, _) = objects
        .acl(AclTarget {
            kind: target.kind,
            name,
        })
        .await?;
    match as_text {
        true => {
            print_line(
                &entries
                    .iter()
                    .map(|entry| format!("{entry:#}"))
                    .collect::<Vec<_>>()
                    .join(","),
            )
            .await
        }
        false => {
            print_json(
                &entries
                    .into_iter()
                    .map(OzoneAclInfo::from)
                    .map(AclView::from)
                    .collect::<Vec<_>>(),
            )
            .await
        }
    }
}

/// An entry as JSON.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AclView {
    r#type: &'static str,
    name: String,
    acl_scope: &'static str,
    acl_list: Vec<&'static str>,
    acl_set: Vec<&'static str>,
}

impl From<OzoneAclInfo> for AclView {
    fn from(acl: OzoneAclInfo) -> Self {
        let rights = AclEntry::from(&acl).right_names();
        Self {
            r#type: acl.r#type().as_str_name(),
            acl_scope: acl.acl_scope().as_str_name(),
            acl_list: rights.clone(),
            acl_set: rights,
            name: acl.name,
        }
    }
}
