//! The records of users, and the steps that make a new user ready (docs/design/security.md). All calls are for administrators.

use std::collections::BTreeMap;

use ozone_common::names::validate_bucket_name;
use ozone_model::KeyKind;
use ozone_model::native_acl::{AclEdit, CREATE, Identity, LIST, READ};
use ozone_proto::namespace::{AclEntry, AclType};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::ozone_obj::ObjectType;
use ozone_proto::om::{
    BucketArgs, CreateS3KeyRequest, ListUsersRequest, ListUsersResponse, S3Key, SetUserRequest,
    Status, UserSummary, VolumeInfo,
};
use ozone_proto::scm::CertificateList;
use ozone_proto::settings::Undelete;

use super::Accounts;
use crate::objects::{AclTarget, KeyName, NewBucket, Page, call};
use crate::{ClientError, Result};

/// The rights of a user on the S3 volume. As in S3, everyone with a key may create buckets.
const VOLUME_RIGHTS: u32 = READ | LIST | CREATE;
/// The bucket of a new user keeps deleted files for a day.
const UNDELETE: Undelete = Undelete {
    retention_ms: 24 * 3_600_000,
};

/// Counts the valid certificates of each user in SCM's list.
pub fn certificates_by_user(list: CertificateList) -> BTreeMap<String, u32> {
    let mut counts = BTreeMap::<String, u32>::new();
    for it in list.certificates {
        if it.role == "client" && it.status == "valid" {
            *counts.entry(it.id).or_default() += 1;
        }
    }
    counts
}

fn refusal(message: String) -> ClientError {
    ClientError::om(Status::InvalidRequest, message)
}

fn check_enabled(user: &UserSummary) -> Result<()> {
    let name = &user.name;
    match user.row.disabled_ms {
        0 if user.row.is_role => Err(refusal(format!("{name} is a role: choose another name"))),
        0 => Ok(()),
        _ => Err(refusal(format!(
            "{name} is disabled: run `ozone user enable {name}` first"
        ))),
    }
}

fn target<'a>(kind: ObjectType, volume: &'a str, bucket: &'a str) -> AclTarget<'a> {
    let name = KeyName {
        volume,
        bucket,
        key: "",
    };
    AclTarget { kind, name }
}

impl Accounts<'_> {
    /// Changes the record of a user. Absent fields stay.
    pub async fn set_user(self, request: SetUserRequest) -> Result<()> {
        call!(self.0, SetUser, SetUser, request).map(drop)
    }

    /// Lists the users after `start` that have a record or a key, or are in `certificates`. A `limit` of 0 selects the
    /// server's page size.
    pub async fn list_users(
        self,
        start: &str,
        limit: u32,
        certificates: &BTreeMap<String, u32>,
    ) -> Result<ListUsersResponse> {
        let later = certificates.keys().filter(|name| name.as_str() > start);
        let request = ListUsersRequest {
            start: Some(start.to_owned()),
            limit: Some(limit),
            include: later.cloned().collect(),
            ..Default::default()
        };
        call!(self.0, ListUsers, ListUsers, request)
    }

    /// Describes a user, also one without a record or a key.
    pub async fn info_user(self, name: &str) -> Result<UserSummary> {
        let request = ListUsersRequest {
            include: vec![name.to_owned()],
            only_included: Some(true),
            ..Default::default()
        };
        let user = call!(self.0, ListUsers, ListUsers, request)?.users.pop();
        user.ok_or_else(|| refusal("the user name is empty".to_owned()))
    }

    /// Refuses a value of `ozone.administrators` that names a disabled user, because SCM would obey that user.
    pub async fn check_administrators(self, list: &str) -> Result<()> {
        for name in list.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            check_enabled(&self.info_user(name).await?)?;
        }
        Ok(())
    }

    /// Creates the S3 volume for all users, unless it exists.
    pub async fn ensure_s3_volume(self, volume: &str) -> Result<()> {
        let info = VolumeInfo {
            admin_name: self.0.user().to_owned(),
            owner_name: self.0.user().to_owned(),
            volume: volume.to_owned(),
            volume_acls: vec![AclEntry::new(AclType::World, "", VOLUME_RIGHTS).into()],
            ..Default::default()
        };
        match self.0.create_volume_with(info).await {
            Err(error) if error.om_status() == Some(Status::VolumeAlreadyExists) => Ok(()),
            created => created,
        }
    }

    /// Gives a user a private bucket in the S3 volume, and the right to reach it. May be repeated. The result names the
    /// bucket in its row, for [`create_first_keys`](Self::create_first_keys) and [`complete_user`](Self::complete_user).
    pub async fn prepare_user(
        self,
        name: &str,
        volume: &str,
        bucket: Option<&str>,
    ) -> Result<UserSummary> {
        // Changes nothing, but fails for the same reasons as the last step.
        let trial = SetUserRequest {
            user: name.to_owned(),
            ..Default::default()
        };
        self.set_user(trial).await?;
        let mut user = self.info_user(name).await?;
        check_enabled(&user)?;
        if bucket.is_some() || user.row.bucket.is_empty() {
            bucket.unwrap_or(name).clone_into(&mut user.row.bucket);
        }
        validate_bucket_name(&user.row.bucket, true)
            .map_err(|error| refusal(format!("{error}: name the user's bucket with --bucket")))?;
        self.ensure_s3_volume(volume).await?;
        self.ensure_own_bucket(&user, volume).await?;
        self.admit_to_volume(&user, volume).await?;
        Ok(user)
    }

    /// Creates a key for S3 and one for the console. A complete user gets only the kinds that it lacks.
    pub async fn create_first_keys(self, user: &UserSummary) -> Result<[Option<S3Key>; 2]> {
        let mut keys = [None, None];
        let kinds = [
            (KeyKind::Permanent, user.s3_keys),
            (KeyKind::Console, user.console_keys),
        ];
        for (key, (kind, count)) in keys.iter_mut().zip(kinds) {
            if count == 0 || user.row.added_ms == 0 {
                let request = CreateS3KeyRequest {
                    user: user.name.clone(),
                    key: Some(S3Key {
                        access_id: kind.prefix().to_owned(),
                        ..Default::default()
                    }),
                    ..Default::default()
                };
                *key = Some(self.create_s3_key(request).await?);
            }
        }
        Ok(keys)
    }

    /// Records that the first secrets of a user were shown.
    pub async fn complete_user(self, user: &UserSummary) -> Result<()> {
        let request = SetUserRequest {
            user: user.name.clone(),
            bucket: Some(user.row.bucket.clone()),
            ..Default::default()
        };
        self.set_user(request).await
    }

    async fn ensure_own_bucket(self, user: &UserSummary, volume: &str) -> Result<()> {
        let bucket = &user.row.bucket;
        let is_finalized = self.0.is_finalized().await?;
        let new = NewBucket {
            owner: Some(user.name.clone()),
            settings: Vec::from_iter(is_finalized.then(|| UNDELETE.into())),
            // Many users may share a primary group.
            acls: Some(Vec::new()),
            ..Default::default()
        };
        match self.0.create_bucket(volume, bucket, new).await {
            Err(error) if error.om_status() == Some(Status::BucketAlreadyExists) => {}
            created => return created,
        }
        let info = self.0.bucket_properties(volume, bucket).await?;
        if info.owner() != user.name {
            return Err(refusal(format!(
                "{volume}/{bucket} belongs to {}: name another bucket with --bucket",
                info.owner()
            )));
        }
        if user.uid.is_some() && info.source_bucket().is_empty() {
            // Sets the uid of an account that is newer than the bucket.
            let args = BucketArgs {
                volume_name: volume.to_owned(),
                bucket_name: bucket.clone(),
                owner_name: Some(user.name.clone()),
                ..Default::default()
            };
            self.0.set_bucket_property(args).await?;
        }
        Ok(())
    }

    async fn admit_to_volume(self, user: &UserSummary, volume: &str) -> Result<()> {
        let place = target(ObjectType::Volume, volume, "");
        let (entries, owner) = self.0.acl(place).await?;
        if user.administrator || owner == user.name {
            return Ok(());
        }
        for entry in &entries {
            let is_own = entry.r#type() == AclType::User && entry.name == user.name;
            if is_own && user.uid.is_some() && entry.id != user.uid {
                // A mount needs the uid, which the OM gives only to a new entry.
                self.0.edit_acl(place, AclEdit::Remove(entry)).await?;
                self.0.edit_acl(place, AclEdit::Add(entry)).await?;
            }
        }
        let identity = Identity {
            user: user.name.clone(),
            groups: user.groups.clone(),
            ..Default::default()
        };
        let granted = identity.granted_by(&entries);
        if granted & (READ | LIST) == (READ | LIST) {
            return Ok(());
        }
        if granted & READ == 0 {
            self.check_closed_buckets(&identity, volume).await?;
        }
        let entry = AclEntry::new(AclType::User, &user.name, VOLUME_RIGHTS);
        self.0.edit_acl(place, AclEdit::Add(&entry)).await.map(drop)
    }

    /// Refuses if only the volume keeps the user out of another's bucket that does not name the user.
    async fn check_closed_buckets(self, identity: &Identity, volume: &str) -> Result<()> {
        let (mut page, user) = (Page::default(), &identity.user);
        loop {
            let buckets = self.0.list_bucket_properties(volume, &page).await?;
            let Some(last) = buckets.last() else {
                return Ok(());
            };
            page.start.clone_from(&last.bucket_name);
            for info in &buckets {
                if info.owner() == user.as_str() || !info.source_bucket().is_empty() {
                    continue;
                }
                let bucket = &info.bucket_name;
                let (mut entries, _) = self
                    .0
                    .acl(target(ObjectType::Bucket, volume, bucket))
                    .await?;
                entries.retain(|it| matches!(it.r#type(), AclType::World | AclType::Group));
                if identity.granted_by(&entries) != 0 {
                    return Err(refusal(format!(
                        "a right on {volume} would also open {volume}/{bucket} to {user}. Close that bucket, or accept \
                         this with `ozone sh volume addacl -a user:{user}:rlc {volume}`. Then repeat the command"
                    )));
                }
            }
        }
    }
}
