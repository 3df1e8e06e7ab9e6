//! Keeps the native ACL of an inode and its POSIX permissions in step.
//!
//! Invariant: a change of the native ACL sets no POSIX bit that grants more than its entries do, so a kernel may check
//! the bits alone. A change of the bits removes the corresponding native rights.

use super::{
    ALL, AclEdit, CREATE, DELETE, EVERY, Identity, LIST, READ, UNMAPPED, WRITE, WRITE_ACL,
};
use crate::acl::{self, Acl, Class, ClassBits};
use crate::namespace::{AclEntry, AclType, InodeKind, InodeRow};

const R: u32 = 4;
const W: u32 = 2;
const X: u32 = 1;
const STICKY: u32 = 0o1000;

impl InodeRow {
    fn is_directory(&self) -> bool {
        self.kind() == InodeKind::Directory
    }

    fn class_bits(&self) -> ClassBits {
        let plain = || {
            [
                (Class::OwningGroup, self.mode >> 3 & 7),
                (Class::Other, self.mode & 7),
            ]
            .into()
        };
        self.acl(acl::ACCESS)
            .map_or_else(plain, |acl| acl.class_bits())
    }

    /// Returns the POSIX bits that stand for `rights`.
    fn bits_for(&self, rights: u32) -> u32 {
        let bits = |wanted: u32, bits: u32| if rights & wanted == 0 { 0 } else { bits };
        match self.is_directory() {
            true => bits(LIST, R) | bits(WRITE | CREATE, W | X) | bits(READ, X),
            false => bits(READ, R | self.mode >> 6 & X) | bits(WRITE, W),
        }
    }

    /// Returns the rights that POSIX `bits` stand for. `LIST` means nothing on a file, but Ozone shows it.
    fn rights_for(&self, bits: u32) -> u32 {
        let rights = |wanted: u32, rights: u32| if bits & wanted == wanted { rights } else { 0 };
        match self.is_directory() {
            true => rights(R, LIST) | rights(X, READ) | rights(W | X, WRITE | CREATE),
            false => rights(R, READ | LIST) | rights(W, WRITE),
        }
    }

    /// Returns `None` for a grantee that POSIX cannot name.
    fn class_of(&self, entry: &AclEntry) -> Option<Class> {
        match (entry.r#type(), entry.id) {
            (AclType::World | AclType::Anonymous, _) => Some(Class::Other),
            (AclType::User, Some(uid)) => Some(Class::User(uid)),
            (AclType::Group, Some(gid)) if gid == self.gid && !entry.is_default => {
                Some(Class::OwningGroup)
            }
            (AclType::Group, Some(gid)) => Some(Class::Group(gid)),
            _ => None,
        }
    }

    fn access_entries(&self) -> impl Iterator<Item = &AclEntry> {
        self.acls.iter().filter(|entry| !entry.is_default)
    }

    fn has_entry(&self, class: Class) -> bool {
        self.access_entries()
            .any(|entry| self.class_of(entry) == Some(class))
    }

    /// Returns the bits that native entries give to `class`, or with `None` to the grantees without a class.
    fn projected(&self, class: Option<Class>) -> u32 {
        let applies = |own| own == class || (class.is_some() && own == Some(Class::Other));
        let entries = self
            .access_entries()
            .filter(|entry| applies(self.class_of(entry)));
        entries.fold(0, |bits, entry| bits | self.bits_for(entry.grants()))
    }

    /// Returns the bits that no native entry accounts for.
    fn residual_bits(&self) -> ClassBits {
        let mut classes = self.class_bits();
        for (class, bits) in &mut classes {
            *bits &= !self.projected(Some(*class));
        }
        classes
    }

    /// Returns the POSIX bits of a caller that is not the owner.
    fn posix_bits(&self, caller: &Identity) -> u32 {
        if self.xattrs.is_empty() {
            let shift = if caller.gids.contains(&self.gid) {
                3
            } else {
                0
            };
            return self.mode >> shift & 7;
        }
        let classes = self.class_bits();
        let groups = classes.iter().filter(|(class, _)| match class {
            Class::OwningGroup => caller.gids.contains(&self.gid),
            Class::Group(gid) => caller.gids.contains(gid),
            _ => false,
        });
        let shared = groups.map(|(_, bits)| *bits).reduce(|a, b| a | b);
        let shared = shared.unwrap_or(self.mode & 7);
        match caller
            .uid
            .and_then(|uid| classes.get_key_value(&Class::User(uid)))
        {
            // A native entry only adds rights, whereas a POSIX entry replaces those of the groups.
            Some((class, own)) if self.has_entry(*class) => own | shared,
            Some((_, own)) => *own,
            None => shared,
        }
    }

    /// Returns whether the caller owns the inode, by name or by uid.
    pub fn is_owned_by(&self, caller: &Identity) -> bool {
        !caller.is_anonymous && (self.owner == caller.user || Some(self.uid) == caller.uid)
    }

    /// Returns the caller's rights on this inode alone. The owner has all.
    pub fn rights_of(&self, caller: &Identity) -> u32 {
        if self.is_owned_by(caller) {
            return EVERY;
        }
        let native = caller.granted_by(&self.acls);
        let posix = if caller.is_anonymous {
            0
        } else {
            self.posix_bits(caller)
        };
        native | self.rights_for(posix | self.bits_for(native))
    }

    /// Returns whether the caller may reach the entries of this directory.
    pub fn may_search(&self, caller: &Identity) -> bool {
        // A native entry saves decoding the POSIX ACL.
        caller.granted_by(&self.acls) & READ != 0
            || self.rights_of(caller) & READ != 0
            || (caller.is_anonymous && self.mode & X != 0)
    }

    /// Returns whether the caller may remove the entries of all users from this directory.
    pub fn may_remove_entries(&self, caller: &Identity) -> bool {
        let by_mode = !caller.is_anonymous
            && self.mode & STICKY == 0
            && self.posix_bits(caller) & (W | X) == W | X;
        by_mode || self.rights_of(caller) & DELETE != 0
    }

    fn entry_for(&self, class: Class, rights: u32) -> AclEntry {
        let (kind, id) = match class {
            Class::User(uid) => (AclType::User, Some(uid)),
            Class::OwningGroup => (AclType::Group, Some(self.gid)),
            Class::Group(gid) => (AclType::Group, Some(gid)),
            Class::Other => (AclType::World, None),
        };
        AclEntry {
            id,
            ..AclEntry::new(kind, "", rights)
        }
    }

    /// Returns the native form of a POSIX default ACL that no native entry has made.
    fn posix_defaults(&self) -> Vec<AclEntry> {
        let acl = self
            .acl(acl::DEFAULT)
            .filter(|_| !self.acls.iter().any(|entry| entry.is_default));
        let entries = acl
            .iter()
            .flat_map(Acl::class_bits)
            .map(|(class, bits)| AclEntry {
                is_default: true,
                ..self.entry_for(class, self.rights_for(bits))
            });
        entries
            .filter(|entry| entry.rights != 0 && entry.id != Some(UNMAPPED))
            .collect()
    }

    /// Returns all rights as native entries. Those that stem from POSIX permissions have an id instead of a name.
    pub fn native_acl(&self) -> Vec<AclEntry> {
        let owner = AclEntry {
            id: Some(self.uid).filter(|_| self.owner.is_empty()),
            ..AclEntry::new(AclType::User, &self.owner, ALL)
        };
        let (all, mut list) = (self.class_bits(), vec![owner]);
        for (class, bits) in self.residual_bits() {
            let own = match class {
                Class::OwningGroup if self.gid == UNMAPPED => 0,
                Class::User(_) | Class::Group(_) if self.has_entry(class) => bits & !self.mode,
                _ => bits,
            };
            let whole = all.get(&class).copied().unwrap_or_default();
            let rights = self.rights_for(whole) & !self.rights_for(whole & !own);
            if rights != 0 {
                list.push(self.entry_for(class, rights));
            }
        }
        for entry in self.acls.iter().chain(&self.posix_defaults()) {
            match list.iter_mut().find(|shown| shown.has_same_grantee(entry)) {
                Some(shown) if shown.rights != ALL => shown.rights |= entry.grants(),
                Some(_) => {}
                None => list.push(entry.clone()),
            }
        }
        list
    }

    /// Changes the native ACL, and the POSIX permissions with it. Returns whether anything has changed.
    pub fn edit_native_acl(&mut self, edit: AclEdit<'_>) -> bool {
        let before = (self.acls.clone(), self.mode, self.xattrs.clone());
        let mut kept = self.residual_bits();
        let had_entry: Vec<_> = kept
            .keys()
            .copied()
            .filter(|class| self.has_entry(*class))
            .collect();
        let changes_defaults = match edit {
            AclEdit::Add(entry) | AclEdit::Remove(entry) => entry.is_default,
            AclEdit::Set(_) => true,
        };
        match edit {
            AclEdit::Set(_) => kept = [(Class::OwningGroup, 0), (Class::Other, 0)].into(),
            _ if changes_defaults => self.acls.extend(self.posix_defaults()),
            AclEdit::Remove(entry) => self.remove_bits(&mut kept, entry),
            AclEdit::Add(entry) => self.keep_under(entry, &kept),
        }
        self.follows_parent &= match edit {
            AclEdit::Set(_) => false,
            AclEdit::Remove(entry) => entry.is_default || entry.r#type() != AclType::World,
            AclEdit::Add(_) => true,
        };
        let was_sticky = self.needs_sticky_bit();
        edit.apply(&mut self.acls);
        let other = kept.get(&Class::Other).copied().unwrap_or_default();
        kept.retain(|class, bits| {
            let is_named = matches!(class, Class::User(_) | Class::Group(_));
            !is_named || !had_entry.contains(class) || *bits & !other != 0
        });
        if was_sticky && kept.values().all(|bits| bits & W == 0) {
            self.mode &= !STICKY;
        }
        self.project(kept);
        if changes_defaults {
            self.project_defaults();
        }
        (&self.acls, self.mode, &self.xattrs) != (&before.0, before.1, &before.2)
    }

    /// Turns the bits that an entry for everyone is about to cover into native entries, so that they outlive it.
    fn keep_under(&mut self, cover: &AclEntry, kept: &ClassBits) {
        if self.class_of(cover) != Some(Class::Other) {
            return;
        }
        let group = (self.gid != UNMAPPED).then_some(Class::OwningGroup);
        let others = (cover.r#type() == AclType::Anonymous).then_some(Class::Other);
        for class in group.into_iter().chain(others) {
            let covered = kept
                .get(&class)
                .map_or(0, |bits| bits & self.bits_for(cover.grants()));
            let may_delete =
                self.is_directory() && covered & (W | X) == W | X && self.mode & STICKY == 0;
            let entry = self.entry_for(
                class,
                self.rights_for(covered) | if may_delete { DELETE } else { 0 },
            );
            if entry.rights != 0 {
                AclEdit::Add(&entry).apply(&mut self.acls);
            }
        }
    }

    fn remove_bits(&self, kept: &mut ClassBits, entry: &AclEntry) {
        // Taking the right to write leaves the right to search.
        let search = if entry.grants() & READ == 0 { X } else { 0 };
        let gone = self.bits_for(entry.grants()) & !search;
        let own = self
            .class_of(entry)
            .filter(|_| entry.r#type() != AclType::Anonymous);
        for (class, bits) in kept {
            // A class that a native entry has added began with the bits of other users.
            let is_copy =
                own == Some(Class::Other) && *class != Class::OwningGroup && self.has_entry(*class);
            if own == Some(*class) || is_copy {
                *bits &= !gone;
            }
        }
    }

    /// The `w` bit of a directory would also let its holder delete the entries of others.
    fn needs_sticky_bit(&self) -> bool {
        let only_creates = |entry: &AclEntry| {
            entry.grants() & (WRITE | CREATE) != 0 && entry.grants() & DELETE == 0
        };
        self.is_directory()
            && self
                .access_entries()
                .any(|entry| self.class_of(entry).is_some() && only_creates(entry))
    }

    /// Sets the POSIX permissions to `classes` and the bits of the native entries.
    fn project(&mut self, mut classes: ClassBits) {
        let other = classes.get(&Class::Other).copied().unwrap_or_default();
        for class in self
            .access_entries()
            .filter_map(|entry| self.class_of(entry))
        {
            if class != Class::User(self.uid) {
                classes.entry(class).or_insert(other);
            }
        }
        for (class, bits) in &mut classes {
            *bits |= self.projected(Some(*class));
        }
        self.set_access_acl(&Acl::from_classes(
            self.mode >> 6,
            &classes,
            self.projected(None),
        ));
        if self.needs_sticky_bit() {
            self.mode |= STICKY;
        }
    }

    /// The POSIX default ACL only shows the DEFAULT entries: children inherit these themselves.
    fn project_defaults(&mut self) {
        self.xattrs.retain(|xattr| xattr.name != acl::DEFAULT);
        if !self.acls.iter().any(|entry| entry.is_default) {
            return;
        }
        let mut classes = ClassBits::from([(Class::OwningGroup, R | X), (Class::Other, 0)]);
        for entry in self.acls.iter().filter(|entry| entry.is_default) {
            if let Some(class) = self.class_of(entry) {
                *classes.entry(class).or_default() |= self.bits_for(entry.grants());
            }
        }
        self.xattrs
            .push(Acl::from_classes(7, &classes, 0).attribute(acl::DEFAULT));
    }

    /// Adds the DEFAULT entries among `inherited` to a new inode, as far as the `requested` mode allows.
    pub fn inherit_native_acl(&mut self, inherited: &[AclEntry], requested: u32) {
        let kept = self.residual_bits();
        for entry in inherited.iter().filter(|entry| entry.is_default) {
            let access = AclEntry {
                is_default: false,
                ..entry.clone()
            };
            self.keep_under(&access, &kept);
            AclEdit::Add(&access).apply(&mut self.acls);
            if self.is_directory() {
                AclEdit::Add(entry).apply(&mut self.acls);
            }
        }
        self.project(kept);
        self.chmod(self.mode & (requested | 0o7700));
        if self.is_directory() && self.acls.iter().any(|entry| entry.is_default) {
            self.project_defaults();
        }
    }

    /// Removes the native rights whose bits the new `mode` takes away. A class without any bit loses all.
    pub(crate) fn trim_native_acl(&mut self, mode: u32) {
        if (self.mode ^ mode) & 0o077 == 0 {
            return;
        }
        self.follows_parent = false;
        let mut entries = std::mem::take(&mut self.acls);
        for entry in entries.iter_mut().filter(|entry| !entry.is_default) {
            let shift = if self.class_of(entry) == Some(Class::Other) {
                0
            } else {
                3
            };
            let (old, new) = (self.mode >> shift & 7, mode >> shift & 7);
            let mut lost = self.rights_for(old) & !self.rights_for(new);
            if lost & WRITE != 0 {
                lost |= CREATE | DELETE | WRITE_ACL;
            }
            entry.remove_rights(if new == 0 { ALL } else { lost });
        }
        entries.retain(|entry| entry.rights != 0);
        self.acls = entries;
    }

    /// Drops the native entries that the POSIX ACL in the attribute `name` replaces when it is set or removed.
    pub fn yield_to_posix_acl(&mut self, name: &[u8]) {
        let is_default = name == acl::DEFAULT;
        self.acls.retain(|entry| entry.is_default != is_default);
        self.follows_parent &= is_default;
    }

    /// Moves the rights of the owning group to `gid`. Native entries stay with the group that they name.
    pub fn change_group(&mut self, gid: u32) {
        let kept = self.residual_bits();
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
        if std::mem::replace(&mut self.gid, gid) != gid && self.access_entries().next().is_some() {
            self.project(kept);
        }
    }
}
