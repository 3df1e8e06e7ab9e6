//! The first rights of the volumes, buckets, directories and keys that the object interface creates.

use ozone_model::acl;
use ozone_model::native_acl::AclEdit;
use ozone_model::{CopiedBits, CopyLimit, NativeAcl, PosixAcl};
use ozone_proto::namespace::{
    AclEntry, AclType, BucketRow, CreateRequest, DirRef, InodeRow, RequestFacts,
};
use ozone_proto::om::{KeyArgs, OzoneAclInfo};

use super::controls::Controls;
use super::{actions, policy, rules};
use crate::access::rights::{NeedVisitor, Right};
use crate::error::{Result, refuse};
use crate::state::apply::{Apply, CommandContext};
use crate::state::bucket_settings;
use crate::state::namespace::{self, SETGID};
use crate::state::target::Target;
use crate::store::layout_version::Feature;

/// Maximum number of native entries of an inode. With them, its POSIX ACL stays within its own limit.
const MAX_ENTRIES: usize = 250;

impl CommandContext {
    /// Returns the bits that new objects lack. Under ACLs, their mode then reads as Ozone's default ACL: all rights for
    /// the owner, and READ and LIST for the group.
    pub fn umask(&self) -> u32 {
        if self.private { 0o027 } else { 0o022 }
    }
}

/// Checks the ACL entries of a request.
pub fn validate(entries: &[OzoneAclInfo]) -> Result<()> {
    check_count(entries.len())?;
    let valid = entries
        .iter()
        .try_for_each(|entry| AclEntry::from(entry).validate());
    valid.map_err(|reason| refuse::invalid(format!("invalid ACL entry: {reason}")))
}

pub fn check_count(entries: usize) -> Result<()> {
    match entries <= MAX_ENTRIES {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "an ACL may have {MAX_ENTRIES} entries: use groups"
        ))),
    }
}

/// Makes `entries` the whole ACL of the new inode. While ACLs are off, its group and other users keep their mode bits.
pub fn set_exact(apply: &Apply<'_>, row: &mut InodeRow, entries: &[AclEntry]) -> Result<()> {
    if apply.command.private {
        row.edit_native_acl(AclEdit::Set(&[]));
    }
    let stands_for_mode =
        |entry: &AclEntry| entry.name.is_empty() || entry.r#type() == AclType::World;
    for old in row.acls.clone().iter().filter(|old| !stands_for_mode(old)) {
        row.edit_native_acl(AclEdit::Remove(old));
    }
    add_requested(row, entries)
}

/// Refuses to set the tags of the key `args` while it is written, unless policies allow that too.
pub fn check_tagging(apply: &Apply<'_>, args: &KeyArgs) -> Result<()> {
    check_action(apply, Right::Put, args, actions::WRITE_TAGS)
}

/// Checks the write of the key `args` as if its request named the tags of `source`.
pub fn check_copied_tags(apply: &Apply<'_>, args: &KeyArgs, source: &InodeRow) -> Result<()> {
    let Some(mut principal) = apply.command.principal.clone() else {
        return Ok(());
    };
    if let Some(facts) = &mut principal.facts {
        for tag in &source.tags {
            facts.add_tag(&tag.key, tag.value());
        }
    }
    for action in ["putobject", actions::WRITE_TAGS] {
        principal.check_need(Right::Put, Target::key(args), Some(action), apply)?;
    }
    Ok(())
}

/// Refuses to copy the tags of the key `args`, unless policies allow reading them.
pub fn check_tag_source(apply: &Apply<'_>, args: &KeyArgs) -> Result<()> {
    check_action(apply, Right::Read, args, actions::READ_TAGS)
}

/// Refuses to replace another user's key by one of the caller, if the caller may only write its content.
pub fn check_takeover(apply: &Apply<'_>, args: &KeyArgs) -> Result<()> {
    check_action(apply, Right::Create, args, "putobject")?;
    check_action(apply, Right::Delete, args, "putobject")
}

fn check_action(apply: &Apply<'_>, right: Right, args: &KeyArgs, action: &str) -> Result<()> {
    if let Some(principal) = &apply.command.principal {
        principal.check_need(right, Target::key(args), Some(action), apply)?;
    }
    Ok(())
}

/// Adds the entries of a request to the ACL of the new inode. Only a directory can have DEFAULT entries.
pub fn add_requested(row: &mut InodeRow, entries: &[AclEntry]) -> Result<()> {
    let is_directory = namespace::is_dir(row);
    for entry in entries
        .iter()
        .filter(|entry| is_directory || !entry.is_default)
    {
        row.edit_native_acl(AclEdit::Add(entry));
    }
    check_count(row.acls.len())
}

/// Converts the entries of a request.
pub fn entries(requested: &[OzoneAclInfo]) -> Vec<AclEntry> {
    requested.iter().map(AclEntry::from).collect()
}

/// [`key_entries`] checks the right to such an entry, because a grant to the bucket's owner needs none.
fn is_grant_to_user(entry: &AclEntry) -> bool {
    entry.s3_grants != 0 && entry.r#type() == AclType::User
}

/// Returns the entries that a request asks for on its key, unless the settings of the bucket forbid them.
pub fn key_entries(apply: &Apply<'_>, args: &KeyArgs, bucket: &BucketRow) -> Result<Vec<AclEntry>> {
    let mut requested = entries(&args.acls);
    let is_guest = apply.command.caller.user != bucket.owner;
    let mut names_others = false;
    for entry in requested.iter_mut().filter(|it| is_grant_to_user(it)) {
        match is_guest && entry.name == bucket.owner {
            true => *entry = AclEntry::nominal(&bucket.owner, entry.s3_grants),
            false => names_others = true,
        }
    }
    if names_others && let Some(principal) = &apply.command.principal {
        principal.check_need(Right::Grant, Target::key(args), None, apply)?;
    }
    if is_guest && args.bucket_owner_grants() != 0 {
        requested.push(AclEntry::nominal(&bucket.owner, args.bucket_owner_grants()));
    }
    let excludes_owner = is_guest && args.exact_acl() && requested.is_empty();
    Controls::of(bucket).check_new(&requested, &bucket.owner, excludes_owner)?;
    Ok(requested)
}

/// Gives a key that is being published to the bucket's owner, if the bucket's ownership says so.
pub fn settle_owner(
    apply: &Apply<'_>,
    row: &mut InodeRow,
    root: &DirRef,
    requested: &[AclEntry],
) -> Result<()> {
    if let Some(bucket) = namespace::bucket_by_id(apply, root.volume(), root.bucket())?
        && bucket_settings::owner_takes_key(&bucket, requested)
    {
        give_to_bucket_owner(row, &bucket);
    }
    Ok(())
}

/// Keeps a key that is being published from admitting more users than the source of its content, if it is a copy.
pub fn narrow_copy(apply: &Apply<'_>, row: &mut InodeRow, args: &KeyArgs) {
    if let Some(source) = args.source_mode
        && apply.command.layout.has(Feature::NarrowCopies)
    {
        source.narrow(row, apply.command.caller.gid);
    }
}

/// Adds the tags and the lock of a request to its facts.
pub fn add_facts(args: &KeyArgs, facts: &mut RequestFacts) {
    policy::add_lock_facts(args.lock, facts);
    for tag in &args.tags {
        facts.add_tag(&tag.key, tag.value());
    }
}

/// Gives a new volume or bucket its owner's uid, and its first ACL.
pub fn init_container(
    apply: &Apply<'_>,
    row: &mut InodeRow,
    parent: &InodeRow,
    requested: &[OzoneAclInfo],
) -> Result<()> {
    row.uid = apply.command.owner_uid.unwrap_or(row.uid);
    if parent.acls.iter().any(|entry| entry.is_default) {
        row.inherit_native_acl(&parent.acls, 0o777);
    }
    add_requested(row, &entries(requested))
}

/// Opens a new directory of keys to the users of its parent. Ozone checks no directory on the way to a key.
pub fn follow_parent(apply: &Apply<'_>, row: &mut InodeRow) {
    if apply.command.private {
        row.chmod(row.mode | 0o001, CopiedBits::Kept);
        row.follows_parent = true;
    }
}

/// Returns whether a POSIX default ACL alone decides about the new entries of `parent`, as it does in a mount.
pub fn follows_default_acl(parent: &InodeRow) -> bool {
    !parent.acls.iter().any(|entry| entry.is_default) && parent.acl(acl::DEFAULT).is_some()
}

/// Gives a new key the group of its directory, if that is set-gid.
pub fn inherit_group(row: &mut InodeRow, parent: &InodeRow) {
    if parent.mode & SETGID != 0 {
        row.gid = parent.gid;
    }
}

/// Gives the new key `key` in `dir` the DEFAULT entries of its longest prefix, or else those of its directory. Its mode is
/// complete, unless a POSIX default ACL changes it. `requested` limits the inherited rights.
pub fn inherit(
    apply: &Apply<'_>,
    row: &mut InodeRow,
    place: (&DirRef, &str),
    requested: u32,
) -> Result<()> {
    inherit_with_mode(apply, row, place, requested, requested & 0o666)
}

/// Like [`inherit`], for the file or the marker that a mount creates in an object store.
pub fn inherit_in_mount(
    apply: &Apply<'_>,
    row: &mut InodeRow,
    root: &DirRef,
    request: &CreateRequest,
) -> Result<()> {
    let key = String::from_utf8_lossy(&request.name);
    if !apply.command.layout.has(Feature::DefaultAclOverUmask) {
        return inherit(apply, row, (root, &key), request.mode & !request.umask);
    }
    // A marker is a file that needs the bits of a directory. It passes no entries on.
    let kind = std::mem::replace(&mut row.kind, request.kind);
    inherit_with_mode(apply, row, (root, &key), request.mode, request.mode & 0o777)?;
    row.kind = kind;
    row.acls.retain(|entry| !entry.is_default);
    row.xattrs.retain(|it| it.name != acl::DEFAULT);
    Ok(())
}

/// `unmasked` is the mode before the umask.
fn inherit_with_mode(
    apply: &Apply<'_>,
    row: &mut InodeRow,
    (dir, key): (&DirRef, &str),
    requested: u32,
    unmasked: u32,
) -> Result<()> {
    let bucket = namespace::bucket_by_id(apply, dir.volume(), dir.bucket())?;
    let bucket = bucket.ok_or_else(|| refuse::no_directory(dir.bucket_id))?;
    let rules = rules::of(apply, &bucket)?;
    let parent = match dir.parent_id == dir.bucket_id {
        true => bucket.inode.unwrap_or_default(),
        false => namespace::directory(apply, dir)?.row,
    };
    inherit_group(row, &parent);
    let sources = [rules::prefix_acl(&rules, key), &parent.acls];
    match sources
        .into_iter()
        .find(|list| list.iter().any(|entry| entry.is_default))
    {
        Some(inherited) => row.inherit_native_acl(inherited, requested),
        None if follows_default_acl(&parent) => {
            // As in acl(5), the default ACL replaces the umask.
            row.mode |= unmasked;
            row.inherit_permissions(&parent, 0);
        }
        None if dir.is_object_store() => {}
        None => row.inherit_permissions(&parent, 0),
    }
    Ok(())
}

/// Keeps the first user that needs a shared directory from controlling the keys that others put there later.
pub fn give_to_bucket_owner(row: &mut InodeRow, bucket: &BucketRow) {
    row.owner.clone_from(&bucket.owner);
    if let Some(root) = &bucket.inode {
        row.uid = root.uid;
        // A set-gid parent has chosen the group.
        if row.mode & SETGID == 0 {
            row.gid = root.gid;
        }
    }
}

/// Makes the new content of a public key as public as a new key, which `inherit` prepares. As in S3, publishing one
/// object does not publish its successors, and no other grant of S3 passes to them.
pub fn unpublish(row: &mut InodeRow, inherit: impl Fn(&mut InodeRow) -> Result<()>) -> Result<()> {
    let public = |row: &InodeRow| {
        row.acls
            .iter()
            .find(|entry| entry.r#type() == AclType::Anonymous)
            .cloned()
    };
    let was_public = public(row);
    let granted = row.acls.iter().filter(|it| it.s3_grants != 0).cloned();
    for old in granted.chain(was_public.clone()).collect::<Vec<_>>() {
        row.edit_native_acl(AclEdit::Remove(&old));
    }
    if was_public.is_none() {
        return Ok(());
    }
    let mut fresh = InodeRow {
        kind: row.kind,
        mode: 0o600,
        ..Default::default()
    };
    inherit(&mut fresh)?;
    add_requested(row, public(&fresh).as_slice())
}

/// Visits the rights that a new key needs.
pub fn key_needs(args: &KeyArgs, visit: NeedVisitor<'_>) {
    visit(Right::Put, Target::key(args));
    if !entries(&args.acls).iter().all(is_grant_to_user) {
        visit(Right::Grant, Target::key(args));
    }
}
