//! Native ACLs and bucket policies.

use ozone_model::native_acl::{AclEdit, CREATE, DELETE, LIST, READ, WRITE, s3};
use ozone_proto::namespace::{AclEntry, AclType};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::ozone_obj::{ObjectType, StoreType};
use ozone_proto::om::{
    AddAclRequest, GetAclRequest, GetBucketPolicyRequest, GetBucketPolicyResponse, OzoneObj,
    RemoveAclRequest, SetAclRequest, SetBucketPolicyRequest,
};

use super::{KeyName, Objects, call};
use crate::{ClientError, Result};

/// Something that has an ACL. The parts of the name that its kind lacks are empty.
#[derive(Debug, Clone, Copy)]
pub struct AclTarget<'a> {
    pub kind: ObjectType,
    pub name: KeyName<'a>,
}

impl AclTarget<'_> {
    fn object(&self) -> OzoneObj {
        let KeyName {
            volume,
            bucket,
            key,
        } = self.name;
        let path = match self.kind {
            ObjectType::Volume => format!("/{volume}"),
            ObjectType::Bucket => format!("/{volume}/{bucket}"),
            ObjectType::Key | ObjectType::Prefix => format!("/{volume}/{bucket}/{key}"),
        };
        OzoneObj {
            res_type: self.kind.into(),
            store_type: StoreType::Ozone.into(),
            path,
        }
    }

    /// A slash in the name of a volume or bucket would make the path that of another object.
    fn checked(&self) -> Result<OzoneObj> {
        match self.name.volume.contains('/') || self.name.bucket.contains('/') {
            true => Err(ClientError::om(
                ozone_proto::om::Status::InvalidBucketName,
                "a name has a slash".to_owned(),
            )),
            false => Ok(self.object()),
        }
    }
}

/// Returns the entries that a canned ACL of S3 stands for on a key or a bucket, or `None` for an unknown name.
pub fn canned_acl(name: &str, is_key: bool) -> Option<Vec<AclEntry>> {
    let (read, write) = if is_key {
        (READ, 0)
    } else {
        (READ | LIST, WRITE | CREATE | DELETE)
    };
    let (kind, rights, s3_grants) = match &*name.trim().to_ascii_lowercase() {
        "private" | "bucket-owner-read" | "bucket-owner-full-control" => return Some(Vec::new()),
        "public-read" => (AclType::Anonymous, read, s3::READ),
        "public-read-write" => (AclType::Anonymous, read | write, s3::READ | s3::WRITE),
        "authenticated-read" => (AclType::World, read, s3::READ),
        _ => return None,
    };
    Some(vec![AclEntry {
        s3_grants,
        ..AclEntry::new(kind, "", rights)
    }])
}

/// Returns the permissions of S3 that a canned ACL of a key gives to the owner of the bucket.
pub fn bucket_owner_grants(canned: &str) -> Option<u32> {
    match &*canned.trim().to_ascii_lowercase() {
        "bucket-owner-read" => Some(s3::READ),
        "bucket-owner-full-control" => Some(s3::FULL_CONTROL),
        _ => None,
    }
}

impl Objects {
    /// Replaces the entries that S3 shows as grants. A canned ACL also removes those of groups and addresses.
    pub async fn set_grants(
        &self,
        target: AclTarget<'_>,
        mut entries: Vec<AclEntry>,
        canned: Option<&str>,
    ) -> Result<()> {
        let is_canned = canned.is_some();
        if let Some(grants) = canned.and_then(bucket_owner_grants) {
            let (process, name) = (self.as_process(), target.name);
            let (volume, bucket) = process.resolve_bucket(name.volume, name.bucket).await?;
            let info = process.bucket_properties(&volume, &bucket).await?;
            entries.push(AclEntry::nominal(info.owner(), grants));
        }
        let stays = |entry: &AclEntry| match entry.r#type() {
            _ if entry.is_default => true,
            AclType::User | AclType::World | AclType::Anonymous => false,
            AclType::Group | AclType::ClientIp => !is_canned,
            AclType::Unknown => true,
        };
        // The caller of a gateway may have the right to write the ACL, but not to read it.
        let (old, owner) = self.as_process().acl(target).await?;
        // An entry for the owner would outlast a change of the owner.
        let own = entries.extract_if(.., |it| it.r#type() == AclType::User && it.name == owner);
        let own = own.fold(s3::COMPLETE, |all, it| all | it.s3_grants);
        for entry in &mut entries {
            entry.s3_grants &= !s3::COMPLETE;
        }
        if !is_canned && !owner.is_empty() && own != s3::COMPLETE | s3::FULL_CONTROL {
            entries.push(AclEntry::nominal(&owner, own));
        }
        entries.extend(old.into_iter().filter(stays));
        self.edit_acl(target, AclEdit::Set(&entries))
            .await
            .map(drop)
    }

    /// Returns the ACL and the owner's name. A bucket link has an ACL of its own, and a prefix no owner.
    pub async fn acl(&self, target: AclTarget<'_>) -> Result<(Vec<AclEntry>, String)> {
        let request = GetAclRequest {
            obj: target.checked()?,
        };
        let response = call!(self, GetAclRequest, GetAclResponse, request)?;
        Ok((
            response.acls.iter().map(AclEntry::from).collect(),
            response.owner.unwrap_or_default(),
        ))
    }

    /// Changes an ACL, for a bucket link that of its source. Returns whether it is different now.
    pub async fn edit_acl(&self, target: AclTarget<'_>, edit: AclEdit<'_>) -> Result<bool> {
        let obj = target.checked()?;
        match edit {
            AclEdit::Add(entry) => {
                let request = AddAclRequest {
                    obj,
                    acl: entry.clone().into(),
                };
                Ok(call!(self, AddAclRequest, AddAclResponse, request)?.response)
            }
            AclEdit::Remove(entry) => {
                let request = RemoveAclRequest {
                    obj,
                    acl: entry.clone().into(),
                };
                Ok(call!(self, RemoveAclRequest, RemoveAclResponse, request)?.response)
            }
            AclEdit::Set(entries) => {
                let acl = entries.iter().cloned().map(Into::into).collect();
                Ok(call!(
                    self,
                    SetAclRequest,
                    SetAclResponse,
                    SetAclRequest { obj, acl }
                )?
                .response)
            }
        }
    }

    /// Replaces the policy of a bucket by a JSON document, or removes it if that is empty.
    pub async fn set_bucket_policy(
        &self,
        volume: &str,
        bucket: &str,
        document: &str,
    ) -> Result<()> {
        let request = SetBucketPolicyRequest {
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
            document: document.to_owned(),
            policy: None,
        };
        call!(self, SetBucketPolicy, SetBucketPolicy, request).map(drop)
    }

    /// Returns the policy of a bucket, if it has one.
    pub async fn bucket_policy(
        &self,
        volume: &str,
        bucket: &str,
    ) -> Result<GetBucketPolicyResponse> {
        let request = GetBucketPolicyRequest {
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
            snapshot: None,
        };
        call!(self, GetBucketPolicy, GetBucketPolicy, request)
    }

    /// Returns the policy and the properties that a bucket had at the time of a snapshot. OMs of release 0.6.0 return
    /// the present policy, without `bucket_of_snapshot`.
    pub async fn policy_of_snapshot(
        &self,
        of: super::BucketName<'_>,
        snapshot: &str,
    ) -> Result<GetBucketPolicyResponse> {
        let request = GetBucketPolicyRequest {
            volume_name: of.volume.to_owned(),
            bucket_name: of.bucket.to_owned(),
            snapshot: Some(snapshot.to_owned()),
        };
        call!(self, GetBucketPolicy, GetBucketPolicy, request)
    }
}
