//! Checks the rights that a request declares against ACLs, modes and policies (docs/guide/permissions.md).
//!
//! The check is a pure function of the rows and the request. A read is checked in the view that serves it. A write is
//! checked when it is applied, so that it cannot race with a change of names or rights. The leader checks most writes
//! earlier too, so that a refused one disturbs no other user.

pub mod actions;
pub mod admins;
mod any_user;
mod attached;
pub mod controls;
mod decision;
pub mod disabled;
mod explanation;
mod guards;
mod guessed_ids;
pub mod identities;
pub mod issuers;
pub mod journal;
pub mod kept_files;
mod moves;
pub mod new_objects;
pub mod notices;
mod place;
pub mod policy;
pub mod privileged_attributes;
pub mod rights;
pub mod rules;
mod s3_grants;
pub(crate) mod subtree;
mod trash;
pub mod users;
mod views;
pub mod xattrs;

use ozone_proto::namespace::{BucketRow, DirRef, InodeRow};
use ozone_proto::om::Status;

pub use self::actions::{READ_TAGS, WRITE_TAGS};
pub use self::attached::allowances_in;
use self::controls::Controls;
use self::decision::Ground;
use self::place::{BUCKET, Place};
pub use self::views::{AsOf, Remembered, Visible};
use crate::access::rights::{NeedVisitor, Right};
use crate::error::{OmError, Result};

use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::state::{namespace, snapshots};
use crate::store::rows::Rows;

/// The rows and fields that a permitted read must still not show.
#[derive(Default)]
pub struct Filter {
    listing: Option<Listing>,
    hides_tags: bool,
    /// The caller may read the content, and so its checksum.
    may_read: bool,
}

/// A recursive listing that must not descend into the directories that its caller may not list.
struct Listing {
    /// The directory in which it starts, and its ancestors.
    start: Vec<u64>,
    /// False if a policy allows the listing.
    follows_acls: bool,
    /// The object id of the bucket's `.Trash`.
    trash: Option<u64>,
    controls: Controls,
}

impl Listing {
    fn root(&self) -> DirRef {
        let id = |at: usize| self.start.get(at).copied().unwrap_or_default();
        DirRef {
            volume_id: id(0),
            bucket_id: id(BUCKET),
            parent_id: id(BUCKET),
            snapshot: 0,
        }
    }
}

impl Principal {
    /// Refuses with `PERMISSION_DENIED` unless the caller has all rights that `needs` visits. A request for something
    /// that does not exist passes if the caller may see that, and then fails by itself.
    pub fn check(
        &self,
        needs: impl FnOnce(NeedVisitor<'_>),
        action: Option<&str>,
        rows: &dyn Rows,
    ) -> Result<Filter> {
        let mut outcome = Ok(Filter::default());
        let mut source = None;
        needs(&mut |right, target| {
            if outcome.is_ok() {
                outcome = self.check_next_need(right, target, action, &mut source, rows);
            }
        });
        outcome.map_err(|error| match error.status() {
            Status::PermissionDenied => error,
            _ if error.is_refusal() && self.identity.is_anonymous => anonymous_refusal(),
            _ => error,
        })
    }

    pub fn check_need(
        &self,
        right: Right,
        target: Target<'_>,
        action: Option<&str>,
        rows: &dyn Rows,
    ) -> Result<Filter> {
        self.check_next_need(right, target, action, &mut None, rows)
    }

    /// `source` carries the place of a directory's `Move` to the `Create` that follows it.
    fn check_next_need(
        &self,
        right: Right,
        target: Target<'_>,
        action: Option<&str>,
        source: &mut Option<Place>,
        rows: &dyn Rows,
    ) -> Result<Filter> {
        let target = match target {
            Target::Key(volume, bucket, key) if rows.snapshot() != 0 => Target::Key(
                volume,
                bucket,
                snapshots::reads::split(key).map_or(key, |(_, inner)| inner),
            ),
            target => target,
        };

        if right == Right::Name && self.subtree.is_none() {
            return Ok(Filter::default());
        }
        let found = match Place::find(&rows, right, target, self) {
            // A host must be able to return its locks and quota in a deleted bucket.
            Err(error) if right == Right::Name && error.is_refusal() => None,
            found => found?,
        };
        let Some(place) = found else {
            return Ok(Filter::default());
        };
        let right = match right {
            Right::Replace if place.target.is_none() => return Ok(Filter::default()),
            Right::Replace => Right::Delete,
            other => other,
        };
        let ground = self
            .decide(right, action, &place)
            .or_else(|refusal| self.ground_of_any_user(right, &place).ok_or(refusal))?;
        self.check_name_known(right, target, &place)?;
        if let Some(known) = self.known_names.as_ref().filter(|_| ground == Ground::Acl) {
            self.check_path_known(known, target, &place)?;
        }
        let is_recursive = right == Right::List
            && (matches!(target, Target::Listing(page) if place.flat_root.is_some() && page.prefix.is_none())
                || matches!(target, Target::Key(..) | Target::BucketMetadata(..)));
        let mut listing = None;
        if is_recursive && ground != Ground::Authority {
            let (follows_acls, trash) = (ground == Ground::Acl, self.find_trash(&rows, &place)?);
            listing = (follows_acls || trash.is_some()).then(|| Listing {
                start: place.ids(),
                follows_acls,
                trash,
                controls: place.controls,
            });
        }
        let hides_tags = self.is_denied_tags(right, &place);
        if right == Right::Move && self.is_bound_by_acls() {
            *source = Some(place).filter(Place::is_directory);
        } else if right == Right::Create
            && let Some(from) = source.take()
        {
            self.check_move(&from, &place, rows)?;
        }
        Ok(Filter {
            listing,
            may_read: right == Right::Read,
            hides_tags,
        })
    }

    /// Refuses unless the caller has `right` on the draft `row` of `key`.
    pub fn check_draft(
        &self,
        right: Right,
        (root, key): (&DirRef, &[u8]),
        row: &InodeRow,
        rows: &impl Rows,
    ) -> Result<()> {
        let mut place = Place::of_draft(rows, root, key, row)?;
        self.attach_to(&mut place, false);
        self.decide(right, None, &place).map(drop)
    }

    /// Returns whether the caller may do anything in the bucket, now and after its mount has buffered the change.
    pub fn controls(&self, rows: &dyn Rows, bucket: u64) -> Result<bool> {
        match Place::find(&rows, Right::Own, Target::ObjectId(bucket), self) {
            Ok(Some(place)) => {
                Ok(place.rules.policy.is_none() && self.decide(Right::Own, None, &place).is_ok())
            }
            Err(fault) if !fault.is_refusal() => Err(fault),
            _ => Ok(false),
        }
    }

    /// Refuses a request that may take `actions` on any key of the bucket, if a policy or a subtree excludes some keys.
    pub fn check_all_keys(
        &self,
        rows: &impl Rows,
        bucket: &BucketRow,
        actions: &[&str],
    ) -> Result<()> {
        let stored = self
            .policy_in(rows, bucket)?
            .filter(|_| self.is_bound_by_acls());
        let is_denied = stored.is_some_and(|stored| {
            actions
                .iter()
                .any(|action| policy::denies_anywhere(&stored, &self.question(action, "")))
        });
        if !is_denied && self.subtree.is_none() && !self.has_session_policy() {
            return Ok(());
        }
        let message = format!(
            "a policy or a subtree restricts user {} in bucket {}: lift the restriction, or ask an administrator",
            self.identity.user, bucket.name
        );
        Err(OmError::refused(Status::PermissionDenied, message))
    }

    /// Refuses to list, continue or end another user's upload. `owner` has begun it.
    pub fn check_uploader(&self, rows: &impl Rows, bucket: &BucketRow, owner: &str) -> Result<()> {
        let user = &self.identity.user;
        if owner == user
            || !self.is_bound_by_acls()
            || (!self.identity.is_anonymous
                && (bucket.owner == *user
                    || namespace::volume(rows, &bucket.volume)?.owner == *user))
        {
            return Ok(());
        }
        let message = format!("User {user} may not use an upload that {owner} has begun");
        Err(OmError::refused(Status::PermissionDenied, message))
    }
}

/// Tells an anonymous caller nothing about what exists.
pub fn anonymous_refusal() -> OmError {
    OmError::refused(
        Status::PermissionDenied,
        "Access Denied: the request is not signed",
    )
}
