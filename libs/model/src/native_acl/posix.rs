//! Keeps the native ACL of an inode and its POSIX permissions in step.
//!
//! Invariant: a change of the native ACL sets no POSIX bit that grants more than its entries do, so a kernel may check
//! the bits alone. A change of the bits removes the corresponding native rights.

use ozone_proto::namespace::{AclEntry, AclType, InodeKind, InodeRow};

use super::{
    ALL, AclEdit, CREATE, DELETE, EVERY, Identity, LIST, READ, UNMAPPED, WRITE, WRITE_ACL,
    has_same_grantee, remove_rights,
};
use crate::acl::{self, Acl, Class, ClassBits, PosixAcl};

const R: u32 = 4;
const W: u32 = 2;
const X: u32 = 1;
const STICKY: u32 = 0o1000;

/// The effect of a new mode on the bits that the grantee of a native entry has only as one of the other users.
///
/// Ann gives Bob the right to list a directory with the mode 777. The POSIX entry gets `rwx`, because it replaces the bits of
/// other users. After her `chmod 770`, it must have `r-x`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopiedBits {
    /// For a mode that only adds bits, and for commands that must keep their results.
    Kept,
    /// The grantee loses them with the other users.
    Revoked,
}

/// The rights on an inode, and the changes of its native ACL.
pub trait NativeAcl {
    /// Returns whether the caller owns the inode, by name or by uid.
    fn is_owned_by(&self, caller: &Identity) -> bool;

    /// Returns the caller's rights on this inode alone. The owner has all.
    fn rights_of(&self, caller: &Identity) -> u32;

    /// Returns whether the caller may reach the entries of this directory.
    fn may_search(&self, caller: &Identity) -> bool;

    /// Returns whether the caller may remove the entries of all users from this directory.
    fn may_remove_entries(&self, caller: &Identity) -> bool;

    /// Returns all rights as native entries. Those that stem from POSIX permissions have an id instead of a name.
    fn native_acl(&self) -> Vec<AclEntry>;

    /// Changes the native ACL, and the POSIX permissions with it. Returns whether anything has changed.
    fn edit_native_acl(&mut self, edit: AclEdit<'_>) -> bool;

    /// Adds the DEFAULT entries among `inherited` to a new inode, as far as the `requested` mode allows.
    fn inherit_native_acl(&mut self, inherited: &[AclEntry], requested: u32);

    /// Drops the native entries that the POSIX ACL in the attribute `name` replaces when it is set or removed.
    fn yield_to_posix_acl(&mut self, name: &[u8]);

    /// Moves the rights of the owning group to `gid`. Native entries stay with the group that they name.
    fn change_group(&mut self, gid: u32);

    /// Returns the access ACL to store in place of `new`, without the [`CopiedBits`] that it only repeats.
    ///
    /// `setfacl` sends all entries to change one. The native entries end with that, so no later change would recognize a copy.
    fn without_copied_bits(&self, new: Acl) -> Acl;
}

impl NativeAcl for InodeRow {
    fn is_owned_by(&self, caller: &Identity) -> bool {
        !caller.is_anonymous && (self.owner == caller.user || Some(self.uid) == caller.uid)
    }

    fn rights_of(&self, caller: &Identity) -> u32 {
        if self.is_owned_by(caller) {
            return EVERY;
        }
        let native = caller.granted_by(&self.acls);
        let posix = if caller.is_anonymous {
            0
        } else {
            posix_bits(self, caller)
        };
        native | rights_for(self, posix | bits_for(self, native))
    }

    fn may_search(&self, caller: &Identity) -> bool {
        // A native entry saves decoding the POSIX ACL.
        caller.granted_by(&self.acls) & READ != 0
            || self.rights_of(caller) & READ != 0
            || (caller.is_anonymous && self.mode & X != 0)
    }

    fn may_remove_entries(&self, caller: &Identity) -> bool {
        let by_mode = !caller.is_anonymous
            && self.mode & STICKY == 0
            && posix_bits(self, caller) & (W | X) == W | X;
        by_mode || self.rights_of(caller) & DELETE != 0
    }

    fn native_acl(&self) -> Vec<AclEntry> {
        let owner = AclEntry {
            id: self.owner.is_empty().then_some(self.uid),
            ..AclEntry::new(AclType::User, &self.owner, ALL)
        };
        let (all, mut list) = (class_bits(self), vec![owner]);
        for (class, bits) in residual_bits(self) {
            let own = match class {
                Class::OwningGroup if self.gid == UNMAPPED => 0,
                Class::User(_) | Class::Group(_) if has_entry(self, class) => bits & !self.mode,
                _ => bits,
            };
            let whole = all.get(&class).copied().unwrap_or_default();
            let rights = rights_for(self, whole) & !rights_for(self, whole & !own);
            if rights != 0 {
                list.push(entry_for(self, class, rights));
            }
        }
        for entry in self.acls.iter().chain(&posix_defaults(self)) {
            match list.iter_mut().find(|shown| has_same_grantee(shown, entry)) {
                Some(shown) => {
                    if shown.rights != ALL {
                        shown.rights |= entry.grants();
                    }
                    shown.s3_grants |= entry.s3_grants;
                }
                None => list.push(entry.clone()),
            }
        }
        list
    }

    fn edit_native_acl(&mut self, edit: AclEdit<'_>) -> bool {
        let before = (self.acls.clone(), self.mode, self.xattrs.clone());
        let mut kept = residual_bits(self);
        let had_entry: Vec<_> = kept
            .keys()
            .copied()
            .filter(|class| has_entry(self, *class))
            .collect();
        let changes_defaults = match edit {
            AclEdit::Add(entry) | AclEdit::Remove(entry) => entry.is_default,
            AclEdit::Set(_) => true,
        };
        match edit {
            AclEdit::Set(_) => kept = [(Class::OwningGroup, 0), (Class::Other, 0)].into(),
            _ if changes_defaults => self.acls.extend(posix_defaults(self)),
            AclEdit::Remove(entry) => remove_bits(self, &mut kept, entry),
            AclEdit::Add(entry) => keep_under(self, entry, &kept),
        }
        self.follows_parent &= match edit {
            AclEdit::Set(_) => false,
            AclEdit::Remove(entry) => entry.is_default || entry.r#type() != AclType::World,
            AclEdit::Add(_) => true,
        };
        let was_sticky = needs_sticky_bit(self);
        edit.apply(&mut self.acls);
        let other = kept.get(&Class::Other).copied().unwrap_or_default();
        kept.retain(|class, bits| {
            let is_named = matches!(class, Class::User(_) | Class::Group(_));
            !is_named || !had_entry.contains(class) || *bits & !other != 0
        });
        if was_sticky && kept.values().all(|bits| bits & W == 0) {
            self.mode &= !STICKY;
        }
        project(self, kept);
        if changes_defaults {
            project_defaults(self);
        }
        (&self.acls, self.mode, &self.xattrs) != (&before.0, before.1, &before.2)
    }

    fn inherit_native_acl(&mut self, inherited: &[AclEntry], requested: u32) {
        let kept = residual_bits(self);
        for entry in inherited.iter().filter(|entry| entry.is_default) {
            let access = AclEntry {
                is_default: false,
                ..entry.clone()
            };
            keep_under(self, &access, &kept);
            AclEdit::Add(&access).apply(&mut self.acls);
            if is_directory(self) {
                AclEdit::Add(entry).apply(&mut self.acls);
            }
        }
        project(self, kept);
        self.chmod(self.mode & (requested | 0o7700), CopiedBits::Revoked);
        if is_directory(self) && self.acls.iter().any(|entry| entry.is_default) {
            project_defaults(self);
        }
    }

    fn yield_to_posix_acl(&mut self, name: &[u8]) {
        let is_default = name == acl::DEFAULT;
        self.acls.retain(|entry| entry.is_default != is_default);
        self.follows_parent &= is_default;
    }

    fn change_group(&mut self, gid: u32) {
        let kept = residual_bits(self);
        // An entry without a name stands for the mode's group bits.
        let of_mode = |entry: &&mut AclEntry| {
            entry.r#type() == AclType::Group && entry.name.is_empty() && !entry.is_default
        };
        for entry in self
            .acls
            .iter_mut()
            .filter(of_mode)
            .filter(|entry| entry.id == Some(self.gid))
        {
            entry.id = Some(gid);
        }
        if std::mem::replace(&mut self.gid, gid) != gid && access_entries(self).next().is_some() {
            project(self, kept);
        }
    }

    fn without_copied_bits(&self, new: Acl) -> Acl {
        let Some(old) = self.acl(acl::ACCESS).filter(|old| *old != new) else {
            return new;
        };
        new.clone().without_named_bits(|class| {
            let is_repeated = old.named_bits(class) == new.named_bits(class);
            if is_repeated {
                copied_bits(self, class)
            } else {
                0
            }
        })
    }
}

/// Returns the bits of other users that the native entries of `class` do not grant, or 0 without such entries.
fn copied_bits(row: &InodeRow, class: Class) -> u32 {
    let granted = entries_of(row, class).map(|entry| bits_for(row, entry.grants()));
    granted
        .reduce(|a, b| a | b)
        .map_or(0, |bits| row.mode & 7 & !bits)
}

/// Removes the [`CopiedBits`] that the new `mode` ends. Must precede [`trim_native_acl`].
pub(crate) fn revoke_copied_bits(row: &mut InodeRow, mode: u32) {
    if row.acls.is_empty() {
        return;
    }
    let changes = |old: u32| (old ^ mode) & 0o077 != 0;
    let Some(acl) = row
        .acl(acl::ACCESS)
        .filter(|acl| changes(row.mode) || changes(acl.mode()))
    else {
        return;
    };
    let stays = |entry: &AclEntry| {
        let mut after = entry.clone();
        remove_rights(&mut after, lost_rights(row, entry, mode));
        !changes(row.mode) || after.rights != 0
    };
    let acl = acl.without_named_bits(|class| {
        // Without its native entry, no later chmod would recognize the copy.
        let kept = if entries_of(row, class).any(stays) {
            mode
        } else {
            0
        };
        copied_bits(row, class) & !kept
    });
    row.set_access_acl(&acl);
}

fn is_directory(row: &InodeRow) -> bool {
    row.kind() == InodeKind::Directory
}

fn class_bits(row: &InodeRow) -> ClassBits {
    let plain = || {
        [
            (Class::OwningGroup, row.mode >> 3 & 7),
            (Class::Other, row.mode & 7),
        ]
        .into()
    };
    row.acl(acl::ACCESS)
        .map_or_else(plain, |acl| acl.class_bits())
}

/// Returns the POSIX bits that stand for `rights`.
fn bits_for(row: &InodeRow, rights: u32) -> u32 {
    let bits = |wanted: u32, bits: u32| if rights & wanted == 0 { 0 } else { bits };
    match is_directory(row) {
        true => bits(LIST, R) | bits(WRITE | CREATE, W | X) | bits(READ, X),
        false => bits(READ, R | row.mode >> 6 & X) | bits(WRITE, W),
    }
}

/// Returns the rights that POSIX `bits` stand for. `LIST` means nothing on a file, but Ozone shows it.
fn rights_for(row: &InodeRow, bits: u32) -> u32 {
    let rights = |wanted: u32, rights: u32| if bits & wanted == wanted { rights } else { 0 };
    match is_directory(row) {
        true => rights(R, LIST) | rights(X, READ) | rights(W | X, WRITE | CREATE),
        false => rights(R, READ | LIST) | rights(W, WRITE),
    }
}

/// Returns `None` for a grantee that POSIX cannot name.
fn class_of(row: &InodeRow, entry: &AclEntry) -> Option<Class> {
    match (entry.r#type(), entry.id) {
        (AclType::World | AclType::Anonymous, _) => Some(Class::Other),
        (AclType::User, Some(uid)) => Some(Class::User(uid)),
        (AclType::Group, Some(gid)) if gid == row.gid && !entry.is_default => {
            Some(Class::OwningGroup)
        }
        (AclType::Group, Some(gid)) => Some(Class::Group(gid)),
        _ => None,
    }
}

fn access_entries(row: &InodeRow) -> impl Iterator<Item = &AclEntry> {
    row.acls.iter().filter(|entry| !entry.is_default)
}

fn entries_of(row: &InodeRow, class: Class) -> impl Iterator<Item = &AclEntry> {
    access_entries(row).filter(move |entry| class_of(row, entry) == Some(class))
}

fn has_entry(row: &InodeRow, class: Class) -> bool {
    entries_of(row, class).next().is_some()
}

/// Returns the bits that native entries give to `class`, or with `None` to the grantees without a class.
fn projected(row: &InodeRow, class: Option<Class>) -> u32 {
    let applies = |own| own == class || (class.is_some() && own == Some(Class::Other));
    let entries = access_entries(row).filter(|entry| applies(class_of(row, entry)));
    entries.fold(0, |bits, entry| bits | bits_for(row, entry.grants()))
}

/// Returns the bits that no native entry accounts for.
fn residual_bits(row: &InodeRow) -> ClassBits {
    let mut classes = class_bits(row);
    for (class, bits) in &mut classes {
        *bits &= !projected(row, Some(*class));
    }
    classes
}

/// Returns the POSIX bits of a caller that is not the owner.
fn posix_bits(row: &InodeRow, caller: &Identity) -> u32 {
    if row.xattrs.is_empty() {
        let shift = if caller.gids.contains(&row.gid) { 3 } else { 0 };
        return row.mode >> shift & 7;
    }
    let classes = class_bits(row);
    let groups = classes.iter().filter(|(class, _)| match class {
        Class::OwningGroup => caller.gids.contains(&row.gid),
        Class::Group(gid) => caller.gids.contains(gid),
        _ => false,
    });
    let shared = groups.map(|(_, bits)| *bits).reduce(|a, b| a | b);
    let shared = shared.unwrap_or(row.mode & 7);
    match caller
        .uid
        .and_then(|uid| classes.get_key_value(&Class::User(uid)))
    {
        // A native entry only adds rights, whereas a POSIX entry replaces those of the groups.
        Some((class, own)) if has_entry(row, *class) => own | shared,
        Some((_, own)) => *own,
        None => shared,
    }
}

fn entry_for(row: &InodeRow, class: Class, rights: u32) -> AclEntry {
    let (kind, id) = match class {
        Class::User(uid) => (AclType::User, Some(uid)),
        Class::OwningGroup => (AclType::Group, Some(row.gid)),
        Class::Group(gid) => (AclType::Group, Some(gid)),
        Class::Other => (AclType::World, None),
    };
    AclEntry {
        id,
        ..AclEntry::new(kind, "", rights)
    }
}

/// Returns the native form of a POSIX default ACL that no native entry has made.
fn posix_defaults(row: &InodeRow) -> Vec<AclEntry> {
    let acl = row
        .acl(acl::DEFAULT)
        .filter(|_| !row.acls.iter().any(|entry| entry.is_default));
    let entries = acl
        .iter()
        .flat_map(Acl::class_bits)
        .map(|(class, bits)| AclEntry {
            is_default: true,
            ..entry_for(row, class, rights_for(row, bits))
        });
    entries
        .filter(|entry| entry.rights != 0 && entry.id != Some(UNMAPPED))
        .collect()
}

/// Turns the bits that an entry for everyone is about to cover into native entries, so that they outlive it.
fn keep_under(row: &mut InodeRow, cover: &AclEntry, kept: &ClassBits) {
    if class_of(row, cover) != Some(Class::Other) {
        return;
    }
    let group = (row.gid != UNMAPPED).then_some(Class::OwningGroup);
    let others = (cover.r#type() == AclType::Anonymous).then_some(Class::Other);
    for class in group.into_iter().chain(others) {
        let covered = kept
            .get(&class)
            .map_or(0, |bits| bits & bits_for(row, cover.grants()));
        let may_delete = is_directory(row) && covered & (W | X) == W | X && row.mode & STICKY == 0;
        let entry = entry_for(
            row,
            class,
            rights_for(row, covered) | if may_delete { DELETE } else { 0 },
        );
        if entry.rights != 0 {
            AclEdit::Add(&entry).apply(&mut row.acls);
        }
    }
}

fn remove_bits(row: &InodeRow, kept: &mut ClassBits, entry: &AclEntry) {
    // Taking the right to write leaves the right to search.
    let search = if entry.grants() & READ == 0 { X } else { 0 };
    let gone = bits_for(row, entry.grants()) & !search;
    let own = class_of(row, entry).filter(|_| entry.r#type() != AclType::Anonymous);
    for (class, bits) in kept {
        // A class that a native entry has added began with the bits of other users.
        let is_copy =
            own == Some(Class::Other) && *class != Class::OwningGroup && has_entry(row, *class);
        if own == Some(*class) || is_copy {
            *bits &= !gone;
        }
    }
}

/// The `w` bit of a directory would also let its holder delete the entries of others.
fn needs_sticky_bit(row: &InodeRow) -> bool {
    let only_creates =
        |entry: &AclEntry| entry.grants() & (WRITE | CREATE) != 0 && entry.grants() & DELETE == 0;
    is_directory(row)
        && access_entries(row).any(|entry| class_of(row, entry).is_some() && only_creates(entry))
}

/// Sets the POSIX permissions to `classes` and the bits of the native entries.
fn project(row: &mut InodeRow, mut classes: ClassBits) {
    let other = classes.get(&Class::Other).copied().unwrap_or_default();
    for class in access_entries(row).filter_map(|entry| class_of(row, entry)) {
        if class != Class::User(row.uid) {
            classes.entry(class).or_insert(other);
        }
    }
    for (class, bits) in &mut classes {
        *bits |= projected(row, Some(*class));
    }
    row.set_access_acl(&Acl::from_classes(
        row.mode >> 6,
        &classes,
        projected(row, None),
    ));
    if needs_sticky_bit(row) {
        row.mode |= STICKY;
    }
}

/// The POSIX default ACL only shows the DEFAULT entries: children inherit these themselves.
fn project_defaults(row: &mut InodeRow) {
    row.xattrs.retain(|xattr| xattr.name != acl::DEFAULT);
    if !row.acls.iter().any(|entry| entry.is_default) {
        return;
    }
    let mut classes = ClassBits::from([(Class::OwningGroup, R | X), (Class::Other, 0)]);
    for entry in row.acls.iter().filter(|entry| entry.is_default) {
        if let Some(class) = class_of(row, entry) {
            *classes.entry(class).or_default() |= bits_for(row, entry.grants());
        }
    }
    row.xattrs
        .push(Acl::from_classes(7, &classes, 0).attribute(acl::DEFAULT));
}

/// Removes the native rights whose bits the new `mode` takes away. A class without any bit loses all.
pub(crate) fn trim_native_acl(row: &mut InodeRow, mode: u32) {
    if (row.mode ^ mode) & 0o077 == 0 {
        return;
    }
    row.follows_parent = false;
    let mut entries = std::mem::take(&mut row.acls);
    for entry in entries.iter_mut().filter(|entry| !entry.is_default) {
        let lost = lost_rights(row, entry, mode);
        remove_rights(entry, lost);
    }
    entries.retain(|entry| entry.rights != 0);
    row.acls = entries;
}

fn lost_rights(row: &InodeRow, entry: &AclEntry, mode: u32) -> u32 {
    let shift = if class_of(row, entry) == Some(Class::Other) {
        0
    } else {
        3
    };
    let (old, new) = (row.mode >> shift & 7, mode >> shift & 7);
    let mut lost = rights_for(row, old) & !rights_for(row, new);
    if lost & WRITE != 0 {
        lost |= CREATE | DELETE | WRITE_ACL;
    }
    if new == 0 { ALL } else { lost }
}
