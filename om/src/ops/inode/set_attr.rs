//! SetAttr: atomically changes mode, owner, times, size and extended attributes.

use std::collections::{BTreeMap, HashSet};

use ozone_model::acl::{self, Acl, Tag};
use ozone_model::{ContentUsage, CopiedBits, NativeAcl, PosixAcl};
use ozone_om_schema::{FileId, InodeKey};
use ozone_proto::namespace::{
    InodeKind, InodeRef, InodeRow, OpenHolders, SetAttrRequest, SetAttrResponse, Shortage, XAttr,
};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{OmError, Result, refuse, unless_refused};
use crate::leader::grants::Leasable;
use crate::ops::draft;
use crate::ops::operation::{
    ContentAccess, LeaseEffects, Operation, Plan, Prepare, Rights, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::{Apply, CommandContext};
use crate::state::arrival;
use crate::state::content::file_map::{self, Change};
use crate::state::content::{fencing, write_lease};
use crate::state::journal;
use crate::state::limits;
use crate::state::namespace::kept_files::{self, Removal};
use crate::state::namespace::{self, Slot, StoredInode, implied, links, markers, prefixes, unlink};
use crate::state::object_lock;
use crate::state::target::Target;
use crate::state::unfinished;
use crate::state::usage::users;
use crate::store::layout_version::{Feature, LayoutVersion};

/// Maximum bytes of an inode's extended attribute names and values: 16 times the limit of ext4 with 4 KiB blocks.
const MAX_XATTR_BYTES: usize = 64 << 10;

impl Operation for SetAttrRequest {
    type Reply = SetAttrResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        ..Verb::write(Access::ByMessage, RowBound::PerItem(0), Space::ByMessage)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::Right(if self.accessed {
                Right::Read
            } else {
                Right::Write
            }),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        let inode = Target::Inode(self.r#ref.as_ref());
        let mut names = self
            .set_xattrs
            .iter()
            .map(|it| &it.name)
            .chain(&self.remove_xattrs);
        if self.mode.is_some() || self.group_bits != 0 || names.any(|name| acl::is_acl(name)) {
            targets.need(Right::SetMode, inode);
        }
        targets.add(Target::Session(self.locking_session));
        targets.add(inode);
    }

    fn plan(&self) -> Plan {
        // A deletion may need another mode or owner first.
        let permits = self.mode.is_some() || self.uid.is_some() || self.gid.is_some();
        let frees = self.size.is_some() || !self.remove_xattrs.is_empty();
        let writes = self.size.is_some() || self.mtime_ns.is_some() || self.mtime_now;
        Plan {
            rows: RowBound::PerItem(item_count(self)),
            space: Space::takes_if(!self.set_xattrs.is_empty() || !(frees || permits)),
            since_layout: match self.group_bits {
                0 => LayoutVersion::FIRST,
                _ => Feature::GroupBits.layout(),
            },
            content: writes.then_some(ContentAccess::All),
            effects: LeaseEffects {
                content: self.size.is_some(),
                acl: self.mode.is_some() || self.group_bits != 0 || item_count(self) > 0,
                ..LeaseEffects::system_call_in(self.r#ref.as_ref().and_then(|inode| inode.dir))
            },
            ..Self::VERB.plan()
        }
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.inode))
    }
}

impl WriteOperation for SetAttrRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(&self.owner_name)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        ctx.refresh_location(self.r#ref.as_mut());
        draft::downloads::keep(ctx, self.size.and(self.r#ref.as_ref())).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

/// Returns the number of extended attributes that the request sets or removes.
pub(super) fn item_count(request: &SetAttrRequest) -> usize {
    request.set_xattrs.len() + request.remove_xattrs.len()
}

/// Adds `bits` for the owning group. Named users and groups gain nothing from the wider mask.
fn grant_to_group(row: &mut InodeRow, bits: u32) {
    if bits == 0 {
        return;
    }
    let old = row
        .acl(acl::ACCESS)
        .unwrap_or_else(|| Acl::of_mode(row.mode));
    let unmasked = bits & !(old.mode() >> 3);
    let entries = old.entries().map(|(tag, own)| match tag {
        Tag::OwningGroup | Tag::Mask => (tag, own | bits),
        Tag::User(_) | Tag::Group(_) => (tag, own & !unmasked),
        Tag::Owner | Tag::Other => (tag, own),
    });
    if let Some(new) = Acl::from_entries(&entries.collect()) {
        row.set_access_acl(&new);
    }
}

pub fn apply(request: &SetAttrRequest, apply: &mut Apply<'_>) -> Result<SetAttrResponse> {
    super::commit::check_session(apply, request.locking_session)?;
    let (location, dir) = namespace::ref_of(request.r#ref.as_ref())?;
    // A batch does not check the layout of its parts.
    let group_bits = match apply.command.layout.has(Feature::GroupBits) {
        true => request.group_bits & 7,
        false => 0,
    };
    if group_bits != 0 && (apply.command.caller.ordinary || dir.is_object_store()) {
        return Err(refuse::invalid(
            "group_bits needs a privileged caller and a filesystem bucket: set an ACL instead",
        ));
    }
    let found = match request.size.filter(|_| !request.accessed) {
        Some(size) => draft::writable(apply, location, size == 0)?,
        None => namespace::find(apply, location)?,
    };
    if let Slot::Prefix(prefix) = &found.slot {
        if !draft::applies(apply, dir) {
            return Err(refuse::stale(location.object_id));
        }
        prefixes::check_known(apply, dir, prefix, request.known_dir)?;
        check_expected_owner(request, &found.row)?;
        return draft::names::set_directory_attr(request, dir, prefix, apply);
    }
    check_expected_owner(request, &found.row)?;
    check_expected_row(request, &found.row, apply.command)?;
    if request
        .size
        .is_some_and(|it| it == 0 || request.is_emptying)
        && !request.accessed
    {
        keep_content(apply, location, &found)?;
    }
    let mut row = found.row;
    if request.accessed {
        row.atime_ns = apply.time_ns;
        // Snapshot diffs ignore access times.
        apply.inode_changed(row.object_id);
        apply.store_unchanged(&found.slot, &row)?;
        let inode = Some(namespace::inode(dir, &location.name, row));
        return Ok(SetAttrResponse { inode });
    }
    let caller = &apply.command.caller;
    if caller.ordinary {
        caller.check_change(request, &row, &owner_of(apply, &found.slot, &row)?)?;
    }
    check_fencing(request, &mut row, apply.command)?;
    let was_directory =
        matches!(&found.slot, Slot::Key { name, .. } if markers::is_directory(name, &row));
    let rights = journal::Rights::of(&row);
    let access_acl = new_access_acl(request, &row, apply.command);
    // Before the mode widens the mask for all entries.
    grant_to_group(&mut row, group_bits);
    if let Some(mode) = request.mode {
        row.chmod(caller.mode(&row, mode), CopiedBits::Revoked);
        if !caller.ordinary || row.owner == caller.user {
            row.set_closed(false);
        }
        object_lock::on_chmod(apply, dir, &found.slot, &mut row)?;
    }
    if let Some(uid) = request.uid.filter(|_| !caller.ordinary) {
        row.uid = uid;
        let owner = match request.owner_name.as_str() {
            "" => uid.to_string(),
            name => name.to_owned(),
        };
        set_owner_name(apply, &found.slot, &mut row, owner)?;
    }
    row.change_group(request.gid.unwrap_or(row.gid));
    // The bits of a native entry have stayed with the former group.
    grant_to_group(&mut row, group_bits);
    set_xattrs(request, &mut row)?;
    if let Some(acl) = access_acl {
        row.set_access_acl(&acl);
    }
    if let Slot::Key { dir, name } = &found.slot {
        // Any writer may send the present mode.
        if request.mode.is_some()
            && (!apply.command.caller.ordinary || row.owner == apply.command.caller.user)
        {
            markers::adopt(name, &mut row);
        }
        if !was_directory {
            markers::check_claim(apply, dir, name, &row)?;
        }
    }
    if let Some(size) = request.size {
        resize(apply, dir, &found.slot, &mut row, size)?;
        row.is_remnant = request.is_emptying && apply.command.layout.has(Feature::Undelete);
        implied::keep_parent(apply, dir, &found.slot)?;
    }
    if request.mode.or(request.uid).or(request.gid).is_some() || item_count(request) > 0 {
        implied::make_explicit(&mut row);
    }
    set_times(request, apply, &found.slot, &mut row)?;
    row.update_id = apply.index;
    namespace::drafts::store_attributes(apply, &found.slot, &row)?;
    rights.record_change(apply, (&found.slot, Some(location)), &row)?;
    if request.size.is_some() {
        unfinished::on_change(apply, location, "")?;
    }
    Ok(SetAttrResponse {
        inode: Some(namespace::inode(dir, &location.name, row)),
    })
}

/// Precedes the truncation to nothing with which `cp` and `>` replace a file: keeps a copy that shares its blocks.
fn keep_content(apply: &mut Apply<'_>, location: &InodeRef, found: &StoredInode) -> Result<()> {
    let (root, old) = (namespace::dir_of(location.dir.as_ref())?, &found.row);
    // An earlier step has kept the whole content, perhaps under another leader.
    if old.kind() != InodeKind::File || old.size == 0 || old.is_remnant {
        return Ok(());
    }
    let Some((parent, name)) = links::current_name(apply, location, found)? else {
        return Ok(());
    };
    let dir = root.with_parent(parent);
    if !kept_files::are_kept(apply, &dir)? {
        return Ok(());
    }
    let (object_id, work) = (apply.next_id()?, apply.command.work());
    let Some(copy) = unless_refused(draft::copy(apply, &dir, (&name, object_id), old))? else {
        // The map is too long for one command. The truncation needs the other budgets, but a batch ends with it.
        apply.command.take_back(work);
        apply.command.count_items_read(limits::MAX_ITEMS_READ);
        return kept_files::surplus::record(apply, &dir, 1, Shortage::Extents);
    };
    let row = InodeRow {
        nlink: 0,
        lock: None,
        ..copy
    };
    kept_files::add(apply, (&dir, &name), &row, Removal::Replaced)?;
    let slot = Slot::Orphan(InodeKey::of(&dir, row.id()));
    let unopened = OpenHolders {
        object_id,
        sessions: Vec::new(),
    };
    unlink::dispose(
        apply,
        &dir,
        &name,
        StoredInode { slot, row },
        Some(&unopened),
    )
    .map(drop)
}

fn set_times(
    request: &SetAttrRequest,
    apply: &mut Apply<'_>,
    slot: &Slot,
    row: &mut InodeRow,
) -> Result<()> {
    let now = apply.time_ns;
    row.atime_ns = if request.atime_now {
        now
    } else {
        request.atime_ns.unwrap_or(row.atime_ns)
    };
    row.mtime_ns = if request.mtime_now {
        now
    } else {
        request.mtime_ns.unwrap_or(row.mtime_ns)
    };
    if request.mtime_now || request.mtime_ns.is_some() {
        match slot {
            Slot::Key { dir, name } if name.ends_with(b"/") => {
                prefixes::index::set_mtime(apply, dir, name, row.mtime_ns)?;
            }
            _ => arrival::drop_other_mtime(apply, row),
        }
    }
    row.ctime_ns = now;
    Ok(())
}

/// Suppose that mount A admits a chmod by the owner Bob, and root gives the file to Ann on mount B. If the chown is applied
/// first, the chmod must fail.
fn check_expected_owner(request: &SetAttrRequest, row: &InodeRow) -> Result<()> {
    match request.expected_uid {
        Some(uid) if uid != row.uid => {
            let message = format!("uid {uid} no longer owns inode {}", row.object_id);
            Err(OmError::refused(Status::PermissionDenied, message))
        }
        _ => Ok(()),
    }
}

fn check_expected_row(
    request: &SetAttrRequest,
    row: &InodeRow,
    command: &CommandContext,
) -> Result<()> {
    match request.expected_update_id {
        Some(id) if id != row.update_id && command.layout.has(Feature::ConditionalAttributes) => {
            let message = "another client has changed the attributes meanwhile";
            Err(OmError::refused(Status::AtomicWriteConflict, message))
        }
        _ => Ok(()),
    }
}

/// Access times are exempt: readers set them.
fn check_fencing(
    request: &SetAttrRequest,
    row: &mut InodeRow,
    command: &CommandContext,
) -> Result<()> {
    let rights = request.mode.or(request.uid).or(request.gid).is_some();
    // An ACL is an extended attribute.
    let acls = command.layout.has(Feature::LateBatches)
        && (request.set_xattrs.len() + request.remove_xattrs.len() > 0 || request.group_bits != 0);
    if rights || acls || request.mtime_ns.is_some() || request.mtime_now {
        fencing::check_and_stamp(&mut row.attribute_stamp, request.fencing_token, command)?;
    }
    if request.size.is_some() {
        write_lease::check_absent(row)?;
        fencing::check_and_stamp(&mut row.content_stamp, None, command)?;
    }
    Ok(())
}

/// The user name of an inode's owner.
fn owner_of(rows: &Apply<'_>, slot: &Slot, row: &InodeRow) -> Result<String> {
    Ok(match slot {
        Slot::Volume(name) => namespace::volume(rows, name)?.owner,
        Slot::Bucket { volume, bucket } => namespace::bucket_entry(rows, volume, bucket)?.owner,
        _ => row.owner.clone(),
    })
}

/// Sets the owner name that the object interface shows. Volumes and buckets store it outside their inodes.
fn set_owner_name(
    apply: &mut Apply<'_>,
    slot: &Slot,
    row: &mut InodeRow,
    owner: String,
) -> Result<()> {
    match slot {
        Slot::Volume(name) => {
            let mut volume = namespace::volume(apply, name)?;
            volume.owner = owner;
            apply.put_volume(&volume);
        }
        Slot::Bucket { volume, bucket } => {
            let mut bucket = namespace::bucket_entry(apply, volume, bucket)?;
            users::set_owner(apply, &mut bucket, &owner)?;
            apply.put_bucket(&bucket);
        }
        _ => row.owner = owner,
    }
    Ok(())
}

/// Truncates the file, or extends it with zeros.
fn resize(
    apply: &mut Apply<'_>,
    dir: &ozone_proto::namespace::DirRef,
    slot: &Slot,
    row: &mut InodeRow,
    size: u64,
) -> Result<()> {
    draft::check_editable(apply, dir)?;
    match namespace::kind(row) {
        InodeKind::File => {}
        InodeKind::Directory => {
            return Err(OmError::refused(
                Status::IsADirectory,
                "cannot truncate a directory",
            ));
        }
        _ => return Err(refuse::invalid("only a file's size can be set")),
    }
    limits::file_size(size)?;
    namespace::drafts::on_change(apply, dir, row, size)?;
    let before = row.content_usage();
    if size < row.size {
        let change = Change {
            holes: vec![(size, u64::MAX)],
            extents: Vec::new(),
        };
        let referrer = unlink::referrer(apply, FileId::of(dir, row), slot)?;
        file_map::change(apply, referrer, row, change)?;
    }
    if size <= row.size {
        row.preallocated = row.preallocated.min(size);
    }
    if size != row.size {
        row.data_version = apply.index;
    }
    if size != row.size || size == 0 {
        arrival::record_edit(apply, row, size == 0);
    }
    apply.command.caller.drop_privileges_on_write(row);
    row.size = size;
    apply.account_content(dir, slot, before, row)?;
    row.mtime_ns = apply.time_ns;
    Ok(())
}

/// Returns the access ACL of the request, corrected for the native entries that it replaces in `row`.
fn new_access_acl(
    request: &SetAttrRequest,
    row: &InodeRow,
    command: &CommandContext,
) -> Option<Acl> {
    if row.acls.is_empty() || !command.layout.has(Feature::CopiedAclBits) {
        return None;
    }
    let xattr = request
        .set_xattrs
        .iter()
        .rfind(|it| it.name == acl::ACCESS)?;
    Some(row.without_copied_bits(Acl::parse(&xattr.value)?))
}

fn set_xattrs(request: &SetAttrRequest, row: &mut InodeRow) -> Result<()> {
    let known: HashSet<&[u8]> = row.xattrs.iter().map(|x| &*x.name).collect();
    let removed: HashSet<&[u8]> = request.remove_xattrs.iter().map(|name| &**name).collect();
    // In request order: the retry cache stores the message, so it must be equal on all replicas.
    if let Some(name) = request
        .remove_xattrs
        .iter()
        .find(|name| !known.contains(&name[..]) && !acl::is_acl(name))
    {
        let message = format!("there is no attribute {}", String::from_utf8_lossy(name));
        return Err(OmError::refused(Status::NoData, message));
    }
    // If a name occurs several times, the last value wins.
    let new: BTreeMap<&[u8], &XAttr> = request.set_xattrs.iter().map(|x| (&*x.name, x)).collect();
    if new.keys().any(|name| name.is_empty()) {
        return Err(refuse::invalid("an extended attribute must have a name"));
    }
    row.xattrs
        .retain(|x| !removed.contains(&*x.name) && !new.contains_key(&*x.name));
    for name in removed
        .iter()
        .chain(new.keys())
        .filter(|name| acl::is_acl(name))
    {
        row.yield_to_posix_acl(name);
    }
    for xattr in new.into_values() {
        match acl::is_acl(&xattr.name) {
            true => set_acl(row, xattr)?,
            false => row.xattrs.push(xattr.clone()),
        }
    }
    if row.xattrs.len() > limits::MAX_XATTRS && !request.set_xattrs.is_empty() {
        let message = format!("more than {} extended attributes", limits::MAX_XATTRS);
        return Err(OmError::refused(Status::NoSpace, message));
    }
    let bytes: usize = row
        .xattrs
        .iter()
        .map(|x| x.name.len() + x.value.len())
        .sum();
    if bytes > MAX_XATTR_BYTES {
        let message =
            format!("extended attributes of {bytes} bytes: the limit is {MAX_XATTR_BYTES}");
        return Err(OmError::refused(Status::NoSpace, message));
    }
    Ok(())
}

fn set_acl(row: &mut InodeRow, xattr: &XAttr) -> Result<()> {
    if xattr.value.len() > acl::MAX_BYTES {
        let message = format!("the ACL exceeds {} bytes", acl::MAX_BYTES);
        return Err(OmError::refused(Status::NoSpace, message));
    }
    let parsed = Acl::parse(&xattr.value).ok_or_else(|| refuse::invalid("malformed ACL"))?;
    if xattr.name == acl::ACCESS {
        row.set_access_acl(&parsed);
    } else if namespace::is_dir(row) {
        row.xattrs.push(xattr.clone());
    } else {
        return Err(refuse::invalid("only a directory can have a default ACL"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_names_the_first_missing_attribute() {
        let request = SetAttrRequest {
            remove_xattrs: (0..100).map(|n| format!("user.{n}").into()).collect(),
            ..Default::default()
        };
        let result = set_xattrs(&request, &mut InodeRow::default());
        assert!(result.is_err_and(|error| error.message().contains("user.0")));
    }
}
