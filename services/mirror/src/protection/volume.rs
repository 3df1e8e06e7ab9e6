//! Compares the ACLs and the owners of two volumes. A mirror changes only a volume that it creates, because others have further buckets.

use ozone_client::native_acl::{AclEdit, READ};
use ozone_client::objects::{AclTarget, KeyName};
use ozone_client::proto::{AclEntry, AclType};
use ozone_client::wire::om::Status;
use ozone_client::wire::om::ozone_obj::ObjectType;
use prost::Message;

use crate::bucket::Bucket;
use crate::error::Result;

/// The users that may enter a volume. Stores keep this message.
#[derive(Clone, PartialEq, Message)]
pub(super) struct VolumeAccess {
    #[prost(message, repeated, tag = "1")]
    readers: Vec<AclEntry>,
    #[prost(string, tag = "2")]
    owner: String,
    #[prost(string, tag = "3")]
    bucket_owner: String,
}

impl VolumeAccess {
    /// A source that hides its ACL counts as closed. The mirror is an administrator of the target.
    pub(super) async fn read(bucket: &Bucket) -> Result<Self> {
        let (mut readers, owner) = match bucket.client.objects().acl(volume_of(bucket)).await {
            Err(error) if error.om_status() == Some(Status::PermissionDenied) => {
                (Vec::new(), String::new())
            }
            found => found?,
        };
        readers.retain(|it| !it.is_default && it.grants() & READ != 0);
        let bucket_owner = bucket.info().await?.owner.unwrap_or_default();
        Ok(Self {
            readers,
            owner,
            bucket_owner,
        })
    }

    /// Describes a user that has more rights here than at `source`. An owner reads every key, as does the `operator` of the mirror.
    pub(super) fn excess(&self, source: &Self, operator: &str) -> Option<String> {
        let known = [
            "",
            operator,
            source.owner.as_str(),
            source.bucket_owner.as_str(),
        ];
        for (level, owner) in [("volume", &self.owner), ("bucket", &self.bucket_owner)] {
            if !known.contains(&owner.as_str()) {
                return Some(format!(
                    "the {level} belongs to {owner}, and not to the owner of the source"
                ));
            }
        }
        let name = &self.further_reader(source)?.name;
        Some(format!(
            "its volume admits {name}, unlike that of the source"
        ))
    }

    /// Leaves a new volume to its owner, unless `source` admits its group too.
    pub(super) async fn limit(&self, source: &Self, bucket: &Bucket) -> Result<()> {
        if self.further_reader(source).is_some() {
            bucket
                .client
                .objects()
                .edit_acl(volume_of(bucket), AclEdit::Set(&[]))
                .await?;
        }
        Ok(())
    }

    /// Returns a grantee that `source` does not admit, other than the owner of this volume.
    fn further_reader(&self, source: &Self) -> Option<&AclEntry> {
        self.readers.iter().find(|own| {
            let is_owner = own.r#type() == AclType::User && own.name == self.owner;
            !is_owner
                && !source.readers.iter().any(|it| {
                    (it.r#type, &it.name) == (own.r#type, &own.name)
                        || (it.r#type() == AclType::World && own.r#type() != AclType::Anonymous)
                })
        })
    }
}

fn volume_of(bucket: &Bucket) -> AclTarget<'_> {
    AclTarget {
        kind: ObjectType::Volume,
        name: KeyName {
            volume: &bucket.volume,
            bucket: "",
            key: "",
        },
    }
}
