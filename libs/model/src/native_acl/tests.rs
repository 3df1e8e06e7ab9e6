use ozone_proto::namespace::{InodeKind, InodeRow};
use ozone_proto::om::OzoneAclInfo;

use super::*;
use crate::acl::{self, PosixAcl};

/// Parses an entry. The users and groups `n1`, `n2` and so on have that id, and all others are unknown.
fn entry(text: &str) -> AclEntry {
    let mut entry: AclEntry = text.parse().unwrap();
    entry.id = entry.name.strip_prefix('n').and_then(|id| id.parse().ok());
    entry
}

fn inode(kind: InodeKind, mode: u32) -> InodeRow {
    InodeRow {
        kind: kind.into(),
        mode,
        uid: 1,
        gid: 1,
        owner: "n1".to_owned(),
        ..Default::default()
    }
}

fn user(uid: u32, gids: &[u32]) -> Identity {
    Identity {
        user: format!("n{uid}"),
        groups: gids.iter().map(|gid| format!("n{gid}")).collect(),
        uid: Some(uid),
        gids: gids.to_vec(),
        ..Default::default()
    }
}

fn shown(row: &InodeRow) -> String {
    let named = row.native_acl().into_iter().map(|mut entry| {
        entry.name = entry.id.map_or(entry.name, |id| format!("n{id}"));
        format!("{entry:#}")
    });
    named.collect::<Vec<_>>().join(",")
}

#[test]
fn entries_keep_their_text_and_wire_form() {
    for text in [
        "user:a:rw[ACCESS]",
        "group:g:a[DEFAULT]",
        "world::n[ACCESS]",
        "anonymous::l[ACCESS]",
        "ip:fd00::/8:r[ACCESS]",
    ] {
        let parsed: AclEntry = text.parse().unwrap();
        assert_eq!(
            AclEntry::from(&OzoneAclInfo::from(parsed)).to_string(),
            text
        );
    }
    for bad in [
        "bogus",
        "user::r",
        "user:a:",
        "user:a:q",
        "user:a:r[X]",
        "robot:a:r",
        "world:a:r",
        "ip:a:r",
    ] {
        assert!(bad.parse::<AclEntry>().is_err(), "{bad}");
    }
}

#[test]
fn a_mode_reads_as_ozones_default_acl_and_survives_an_edit_and_its_reversal() {
    for (kind, mode) in [(InodeKind::File, 0o640), (InodeKind::Directory, 0o750)] {
        let mut row = inode(kind, mode);
        assert_eq!(shown(&row), "user:n1:a,group:n1:rl");
        assert!(row.edit_native_acl(AclEdit::Add(&entry("user:n2:rwl"))));
        assert!(!row.edit_native_acl(AclEdit::Add(&entry("user:n2:rw"))));
        assert_eq!(shown(&row), "user:n1:a,group:n1:rl,user:n2:rwl");
        assert!(row.edit_native_acl(AclEdit::Remove(&entry("user:n2:a"))));
        assert_eq!(row, inode(kind, mode));
    }
}

#[test]
fn an_edit_keeps_the_denials_of_a_posix_mode() {
    let mut row = inode(InodeKind::File, 0o604);
    row.edit_native_acl(AclEdit::Add(&entry("user:n2:w")));
    assert_eq!(row.rights_of(&user(3, &[1])), 0);
    assert_eq!(row.rights_of(&user(2, &[])) & (READ | WRITE), READ | WRITE);
}

#[test]
fn chmod_takes_native_rights_away() {
    let mut row = inode(InodeKind::File, 0o640);
    let entries = ["user:n2:a", "user:stranger:rw", "anonymous::r"].map(entry);
    row.edit_native_acl(AclEdit::Set(&entries));
    assert_eq!(row.mode, 0o664);
    row.chmod(0o744, CopiedBits::Revoked);
    assert_eq!(
        row.acls,
        ["user:n2:rlx", "user:stranger:r", "anonymous::r"].map(entry)
    );
    row.chmod(0o600, CopiedBits::Revoked);
    assert_eq!(shown(&row), "user:n1:a");
}

#[test]
fn default_entries_are_inherited_within_the_requested_mode() {
    let mut parent = inode(InodeKind::Directory, 0o750);
    parent.edit_native_acl(AclEdit::Add(&entry("user:n2:rw[DEFAULT]")));
    let child = |kind, mode| {
        let mut row = inode(kind, mode);
        row.inherit_permissions(&parent, 0o027);
        shown(&row)
    };
    assert_eq!(
        child(InodeKind::File, 0o666),
        "user:n1:a,group:n1:rl,user:n2:rw"
    );
    assert_eq!(child(InodeKind::File, 0o600), "user:n1:a");
    assert_eq!(
        child(InodeKind::Directory, 0o777),
        "user:n1:a,group:n1:rl,user:n2:rw,user:n2:rw[DEFAULT]"
    );
}

#[test]
fn a_right_to_create_is_no_right_to_delete() {
    let mut row = inode(InodeKind::Directory, 0o750);
    row.edit_native_acl(AclEdit::Add(&entry("user:n2:w")));
    assert!(row.mode & 0o1000 != 0 && !row.may_remove_entries(&user(2, &[])));
    row.edit_native_acl(AclEdit::Add(&entry("user:n2:d")));
    assert!(row.mode & 0o1000 == 0 && row.may_remove_entries(&user(2, &[])));
}

/// The model is Ozone's rule: the union of the matching entries. The kernel sees only the POSIX permissions.
#[test]
fn random_acls_match_the_model_and_the_kernel_grants_no_more() {
    const GRANTEES: [&str; 8] = [
        "user:n2",
        "user:n3",
        "user:other",
        "group:n1",
        "group:n5",
        "group:n6",
        "world:",
        "anonymous:",
    ];
    let mut state = 1u64;
    let mut random = |bound: usize| {
        state = state
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (state >> 33) as usize % bound
    };
    let callers = [
        user(2, &[]),
        user(2, &[1, 5]),
        user(3, &[6]),
        user(4, &[5, 6]),
        user(4, &[]),
    ];
    for round in 0..10_000 {
        let kind = [InodeKind::File, InodeKind::Directory][round % 2];
        let (mut row, mut model) = (inode(kind, 0o600), [0; GRANTEES.len()]);
        for _ in 0..=random(8) {
            let (at, rights) = (random(GRANTEES.len()), 1 + random(EVERY as usize) as u32);
            let change = AclEntry {
                rights,
                ..entry(&format!("{}:r", GRANTEES[at]))
            };
            let (edit, result) = match random(6) {
                0 => (AclEdit::Set(std::slice::from_ref(&change)), rights),
                1 | 2 => (AclEdit::Remove(&change), model[at] & !rights),
                _ => (AclEdit::Add(&change), model[at] | rights),
            };
            if matches!(edit, AclEdit::Set(_)) {
                model.fill(0);
            }
            model[at] = result;
            row.edit_native_acl(edit);
        }
        for caller in &callers {
            let applies = |name: &str| match name.split_once(':').unwrap() {
                ("user", name) => name == caller.user,
                ("group", name) => caller.groups.iter().any(|group| group == name),
                _ => true,
            };
            let granted = GRANTEES.iter().zip(model).filter(|(name, _)| applies(name));
            let mut expected = granted.fold(0, |all, (_, rights)| all | rights);
            expected |= match kind {
                InodeKind::Directory if expected & (WRITE | CREATE) != 0 => READ | WRITE | CREATE,
                InodeKind::File if expected & READ != 0 => LIST,
                _ => 0,
            };
            assert_eq!(
                row.rights_of(caller),
                expected,
                "{caller:?} on {}",
                shown(&row)
            );
            let is_directory = kind == InodeKind::Directory;
            assert!(
                !is_directory || row.may_remove_entries(caller) == (expected & DELETE != 0),
                "{}",
                shown(&row)
            );
            for (bit, right) in if is_directory {
                [(4, LIST), (2, CREATE), (1, READ)]
            } else {
                [(4, READ), (2, WRITE), (1, 0)]
            } {
                let shift = if caller.gids.contains(&row.gid) { 3 } else { 0 };
                let by_acl = |acl: acl::Acl| {
                    acl.allows(
                        &row,
                        caller.uid.unwrap(),
                        |gid| caller.gids.contains(&gid),
                        bit,
                    )
                };
                let kernel = row
                    .acl(acl::ACCESS)
                    .map_or(row.mode >> shift & bit != 0, by_acl);
                assert!(
                    !kernel || expected & right != 0,
                    "bit {bit} for {caller:?} on {}",
                    shown(&row)
                );
            }
        }
    }
}

#[test]
fn a_grantee_loses_the_bits_of_other_users_also_after_its_entry() {
    for (copied, may_read) in [(CopiedBits::Kept, true), (CopiedBits::Revoked, false)] {
        let mut row = inode(InodeKind::File, 0o666);
        row.edit_native_acl(AclEdit::Add(&entry("user:n2:w")));
        row.chmod(0o644, copied);
        row.chmod(0o640, copied);
        assert_eq!(row.rights_of(&user(2, &[])) & READ != 0, may_read);
    }
}

#[test]
fn a_grantee_inherits_no_right_of_everyone_that_the_new_mode_excludes() {
    let mut parent = inode(InodeKind::Directory, 0o755);
    for text in ["world::rw[DEFAULT]", "user:n2:r[DEFAULT]"] {
        parent.edit_native_acl(AclEdit::Add(&entry(text)));
    }
    let mut row = inode(InodeKind::File, 0o660);
    row.inherit_permissions(&parent, 0);
    assert_eq!(row.rights_of(&user(2, &[])) & (READ | WRITE), READ);
}

#[test]
fn a_posix_acl_that_repeats_the_entry_of_a_grantee_drops_its_copied_bits() {
    use crate::acl::{ACCESS, Acl, Class};
    let mut row = inode(InodeKind::File, 0o666);
    row.edit_native_acl(AclEdit::Add(&entry("user:n2:r")));
    let grantee = Class::User(2);
    for (class, bits, expected) in [
        (Class::Other, 0, 4),
        (Class::User(3), 4, 4),
        (grantee, 7, 7),
        (grantee, 6, 6),
    ] {
        let mut classes = row.acl(ACCESS).unwrap().class_bits();
        classes.insert(class, bits);
        let stored = row
            .without_copied_bits(Acl::from_classes(6, &classes, 0))
            .class_bits();
        assert_eq!((stored[&grantee], stored[&class]), (expected, bits));
    }
}
