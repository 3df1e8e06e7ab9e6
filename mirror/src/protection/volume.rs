//! Compares the ACLs of two volumes. A mirror never changes them, because they cover other buckets too.

use ozone_client::native_acl::READ;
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
}

impl VolumeAccess {
    /// A source that hides its ACL counts as closed. The mirror is an administrator of the target.
    pub(super) async fn read(bucket: &Bucket) -> Result<Self> {
        let target = AclTarget {
            kind: ObjectType::Volume,
            name: KeyName {
                volume: &bucket.volume,
                bucket: "",
                key: "",
            },
        };
        let (mut readers, owner) = match bucket.client.objects().acl(target).await {
            Err(error) if error.om_status() == Some(Status::PermissionDenied) => {
                return Ok(Self::default());
            }
            found => found?,
        };
        readers.retain(|it| !it.is_default && it.grants() & READ != 0);
        Ok(Self { readers, owner })
    }

    /// Returns a grantee that `source` does not admit, other than the owner of this volume.
    pub(super) fn excess(&self, source: &Self) -> Option<&AclEntry> {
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
