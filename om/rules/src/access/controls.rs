//! The public access block and the object ownership of a bucket, which limit its ACLs and its policy.

use ozone_model::NativeAcl;
use ozone_model::native_acl::{ACLS_DISABLED, ALL, AclEdit, s3};
use ozone_proto::namespace::{AclEntry, AclType, BucketRow, InodeRow, Policy};
use ozone_proto::om::Status;
use ozone_proto::settings::PublicAccessBlock;
use ozone_proto::settings::ownership::Rule;

use super::place::{BUCKET, Place};
use super::policy;
use crate::error::{OmError, Result, refuse};

#[derive(Debug, Clone, Copy, Default)]
pub struct Controls {
    block: PublicAccessBlock,
    ownership: Option<Rule>,
}

fn is_public(entry: &AclEntry) -> bool {
    match entry.r#type() {
        AclType::World | AclType::Anonymous => true,
        AclType::ClientIp => !policy::is_narrow_network(&entry.name),
        _ => false,
    }
}

fn blocked(subject: &str, setting: &str) -> OmError {
    let message = format!(
        "the {subject} is public: turn off {setting} in the bucket's public access block first"
    );
    OmError::refused(Status::PermissionDenied, message)
}

fn acls_disabled() -> OmError {
    refuse::invalid(format!(
        "{ACLS_DISABLED}: use a policy, or an ownership other than BucketOwnerEnforced"
    ))
}

impl Controls {
    pub fn of(bucket: &BucketRow) -> Self {
        Self {
            block: bucket.public_access_block.unwrap_or_default(),
            ownership: bucket.ownership.map(|it| it.rule()),
        }
    }

    pub fn disables_acls(self) -> bool {
        self.ownership == Some(Rule::BucketOwnerEnforced)
    }

    /// Whether a user may lack a right that the modes show.
    pub(super) fn overrides_modes(self) -> bool {
        self.disables_acls() || self.block.ignore_public_acls
    }

    /// Whether the bucket's owner has chosen an ownership under which writers control their keys.
    pub(super) fn writers_control_keys(self) -> bool {
        self.ownership.is_some() && !self.disables_acls()
    }

    pub fn check_policy(self, new: &Policy) -> Result<()> {
        match self.block.block_public_policy && policy::is_public(new) {
            true => Err(blocked("policy", "BlockPublicPolicy")),
            false => Ok(()),
        }
    }

    /// Checks a change of the entries `old`.
    pub fn check_edit(self, edit: AclEdit<'_>, old: &[AclEntry]) -> Result<()> {
        match edit {
            AclEdit::Remove(_) => Ok(()),
            _ if self.disables_acls() => Err(acls_disabled()),
            AclEdit::Add(entry) => self.check_public([entry].into_iter()),
            // S3 keeps the DEFAULT entries, which it cannot show.
            AclEdit::Set(all) => {
                self.check_public(all.iter().filter(|it| !(it.is_default && old.contains(it))))
            }
        }
    }

    /// Checks the entries of a new key. `excludes_owner`: the request asks to close the key to the bucket's `owner`.
    pub(super) fn check_new(
        self,
        entries: &[AclEntry],
        owner: &str,
        excludes_owner: bool,
    ) -> Result<()> {
        if self.disables_acls()
            && (excludes_owner || !entries.iter().all(|it| gives_full_control(it, owner)))
        {
            return Err(acls_disabled());
        }
        self.check_public(entries.iter())
    }

    fn check_public<'e>(self, mut entries: impl Iterator<Item = &'e AclEntry>) -> Result<()> {
        match self.block.block_public_acls && entries.any(is_public) {
            true => Err(blocked("ACL", "BlockPublicAcls")),
            false => Ok(()),
        }
    }

    /// Removes the entries that a request could not add.
    pub fn drop_blocked(self, row: &mut InodeRow) {
        let is_blocked = |it: &&AclEntry| self.block.block_public_acls && is_public(it);
        let blocked: Vec<_> = row.acls.iter().filter(is_blocked).cloned().collect();
        for entry in &blocked {
            row.edit_native_acl(AclEdit::Remove(entry));
        }
    }

    /// Removes the entries that do not count from a copy of a row.
    pub(super) fn hide_ignored(self, row: &mut InodeRow, is_bucket: bool) {
        if !self.block.ignore_public_acls {
            return;
        }
        let mut public: Vec<_> = row
            .acls
            .iter()
            .filter(|it| !it.is_default && is_public(it))
            .cloned()
            .collect();
        // The mode of a key opens it only to the users of its bucket, but that of a bucket to all.
        public.extend(is_bucket.then(|| AclEntry::new(AclType::World, "", ALL)));
        let follows_parent = row.follows_parent;
        for entry in &public {
            row.edit_native_acl(AclEdit::Remove(entry));
        }
        if follows_parent {
            row.follows_parent = true;
            row.mode |= 0o001;
        }
    }
}

fn gives_full_control(entry: &AclEntry, user: &str) -> bool {
    entry.r#type() == AclType::User && entry.name == user && entry.s3_grants & s3::FULL_CONTROL != 0
}

impl Place {
    /// Removes the grants that the public access block suspends.
    pub(super) fn without_suspended_grants(mut self) -> Self {
        let controls = self.controls;
        let rows = self.above.iter_mut().chain(&mut self.target);
        for (at, row) in rows.enumerate().skip(BUCKET) {
            controls.hide_ignored(row, at == BUCKET);
        }
        if controls.block.ignore_public_acls {
            for prefix in &mut self.rules.prefixes {
                prefix.acls.retain(|it| !is_public(it));
            }
        }
        if let Some(stored) = &mut self.rules.policy
            && controls.block.restrict_public_buckets
            && policy::is_public(stored)
        {
            stored.statements.retain(|it| it.deny);
        }
        self
    }
}
