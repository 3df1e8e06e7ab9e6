//! The volumes, buckets and keys on which one user tries the operations.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use super::table::{Entry, LEVELS, Level, Term, Terms};
use crate::rights::{ADMIN, OTHER, OWNER, Secure, account};

/// The owner of the volumes. Their group is that of the other owner.
pub(super) const VOLUME_OWNER: &str = "man";
const KEYS: [&str; 4] = ["key", "replaced", "old", "doomed"];

/// An empty volume and a bucket of this name, and the bucket `NAME-empty`. The buckets are in the S3 volume. The group may
/// read and list everything, and all users have READ on the volumes.
pub(super) struct Fixture(String);

fn give(path: &Path, user: &str, mode: u32) {
    let (uid, gid) = (account(user).uid, account(OWNER).gid);
    chown(path, Some(uid.as_raw()), Some(gid.as_raw())).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Creates the S3 volume, which all fixtures share.
pub(super) fn create_s3_volume(secure: &Secure) {
    create_volume(secure, "s3v");
}

fn create_volume(secure: &Secure, name: &str) {
    let path = secure.cluster.mountpoint().join(name);
    fs::create_dir(&path).unwrap();
    give(&path, VOLUME_OWNER, 0o751);
}

impl Fixture {
    /// Takes snapshots only if one of the `entries` needs them.
    pub(super) fn new(secure: &Secure, name: String, entries: &[&Entry]) -> Self {
        create_volume(secure, &name);
        let fixture = Self(name);
        for bucket in ["@-empty", "@", "@/dir"] {
            give(
                &secure.cluster.bucket("s3v", &fixture.fill_in(bucket)),
                OWNER,
                0o750,
            );
        }
        for key in KEYS {
            let path = secure.cluster.bucket("s3v", &fixture.0).join(key);
            fs::write(&path, "content").unwrap();
            give(&path, OWNER, 0o640);
        }
        let policy = secure.cluster.scratch().join(fixture.fill_in("@.json"));
        fs::write(policy, fixture.fill_in("POLICY")).unwrap();
        if entries.iter().any(|it| {
            matches!(
                it.name,
                "snapshot diff" | "snapshot rename" | "snapshot restore"
            )
        }) {
            let snapshot = |day| format!("snapshot create s3v/{} {day}", fixture.0);
            secure.execute(ADMIN, ["monday", "tuesday", "wednesday"].map(snapshot));
        }
        fixture
    }

    pub(super) fn fill_in(&self, action: &str) -> String {
        let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::@/public"}}"#;
        action.replace("POLICY", policy).replace('@', &self.0)
    }

    /// Gives the other user exactly these rights. Replaces the ACL of the S3 volume.
    pub(super) fn grant(&self, secure: &Secure, rights: &Terms) {
        let mut lines = Vec::new();
        for level in LEVELS {
            let letter = |term: &Term| match term {
                Term::Right(at, letter) if *at == level => Some(*letter),
                _ => None,
            };
            let letters: String = rights.iter().filter_map(letter).collect();
            let letters = if letters.is_empty() { "n" } else { &letters };
            let (kind, targets) = match level {
                Level::Volume => ("volume", vec!["s3v".into(), "@".into()]),
                Level::Bucket => ("bucket", vec!["s3v/@".into(), "s3v/@-empty".into()]),
                Level::Key => ("key", KEYS.map(|key| format!("s3v/@/{key}")).into()),
            };
            let line = |target: String| format!("{kind} setacl -a user:{OTHER}:{letters} {target}");
            lines.extend(targets.into_iter().map(|it| self.fill_in(&line(it))));
        }
        secure.execute(ADMIN, lines);
    }
}
