//! The checks of a rename that depend on both of its names.
//!
//! Suppose that Bob owns the directory `team`, in which Ann has a file of mode 0600, and that a policy opens `home/bob/*` to Bob.
//! Bob may not move that file there, and so not `team` either. An object store checks each key of a directory anyway.

use ozone_model::NativeAcl;
use ozone_model::native_acl::{READ, WRITE};
use ozone_om_schema::ChildKey;
use ozone_proto::namespace::DirRef;
use ozone_proto::om::Status;

use super::decision::Ground;
use super::place::Place;
use super::rights::Right;
use super::{policy, rules};
use crate::error::{OmError, Result};
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Most entries that are checked below a directory.
const MAX_ENTRIES: usize = 4096;

impl Principal {
    /// Checks the rename of a directory, after the rights on each of its names.
    pub(super) fn check_move(&self, from: &Place, to: &Place, rows: &dyn Rows) -> Result<()> {
        self.check_checkpoint_move(from, to)?;
        self.check_new_keys(to)?;
        if self.may_gain_grants(from, to)
            && self.decide(Right::Move, None, from)? != Ground::Authority
        {
            self.check_entries(&rows, from)?;
        }
        Ok(())
    }

    /// Refuses if a `Deny` may forbid the caller to put one of the keys that the rename makes below `to`.
    fn check_new_keys(&self, to: &Place) -> Result<()> {
        let resource = format!("/{}", to.key);
        let question = self.question("putobject", &resource);
        let denial = to
            .rules
            .policy
            .as_ref()
            .filter(|_| self.layout.has(Feature::DenialsOfTargets))
            .and_then(|it| policy::denial_of_action_below(it, &question));
        denial.map_or(Ok(()), |name| {
            let message = format!(
                "User {} may not move a directory to {}, because statement {name} of the bucket policy denies s3:PutObject below it: move its entries one by one",
                self.identity.user,
                to.label.as_ref().unwrap_or(&to.key)
            );
            Err(OmError::refused(Status::PermissionDenied, message))
        })
    }

    /// Whether the policy or a prefix ACL may grant any user more below `to` than below `from`.
    fn may_gain_grants(&self, from: &Place, to: &Place) -> bool {
        let [old, new] = [from, to].map(|it| format!("{}/", it.key.trim_end_matches('/')));
        let has_prefix_below = |dir: &str| {
            from.rules
                .prefixes
                .iter()
                .any(|it| it.prefix.starts_with(dir))
        };
        let acl = rules::prefix_acl(&from.rules, &new);
        has_prefix_below(&new)
            || (!acl.is_empty()
                && (acl != rules::prefix_acl(&from.rules, &old) || has_prefix_below(&old)))
            || from
                .rules
                .policy
                .as_ref()
                .is_some_and(|it| policy::may_allow_more(it, [&old, &new], &self.identity))
    }

    /// Refuses unless the caller could move each file below the directory by itself.
    fn check_entries(&self, rows: &impl Rows, top: &Place) -> Result<()> {
        let [volume_id, bucket_id, .., parent_id] = top.ids()[..] else {
            return Ok(());
        };
        rows.check_may_block()?;
        let refusal = |status, reason: &str| {
            let message = format!(
                "User {} may not move {} to a path with other grants, because {reason}: move its entries one by one, or ask the bucket's owner",
                self.identity.user, top.key
            );
            OmError::refused(status, message)
        };
        let private = || {
            refusal(
                Status::PermissionDenied,
                "other users have private entries in it",
            )
        };
        let (caller, mut left, mut pending) = (&self.identity, MAX_ENTRIES, vec![parent_id]);
        while let Some(parent_id) = pending.pop() {
            let entries = ChildKey::in_directory(&DirRef {
                volume_id,
                bucket_id,
                parent_id,
                snapshot: 0,
            });
            let directories = tables::DIRECTORY.scan(rows, &entries, left + 1)?;
            let files = tables::FILE.scan(rows, &entries, left + 1)?;
            left = left
                .checked_sub(directories.len() + files.len())
                .ok_or_else(|| {
                    refusal(
                        Status::CrossDevice,
                        &format!("it has over {MAX_ENTRIES} entries"),
                    )
                })?;
            for (_, row) in directories {
                if !(row.follows_parent || row.may_remove_entries(caller)) {
                    return Err(private());
                }
                pending.push(row.object_id);
            }
            for (key, row) in files {
                if namespace::follow(rows, key, row)?.row.rights_of(caller) & (READ | WRITE)
                    != READ | WRITE
                {
                    return Err(private());
                }
            }
        }
        Ok(())
    }
}
