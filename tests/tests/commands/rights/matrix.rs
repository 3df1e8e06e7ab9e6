//! Every operation by every kind of user on every interface.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use nix::unistd::User;
use ozone_tests::cluster::SecondMount;
use ozone_tests::s3::{Request, S3};

use super::{ADMIN, MEMBER, OTHER, OWNER, Secure, allowed};

/// A row of the table in docs/rights.md. `@` stands for a bucket with the keys `key`, `old` and `doomed`.
struct Operation {
    name: &'static str,
    /// The rights that suffice, on the bucket and on its keys, besides READ on the bucket. `None` is for owners only.
    rights: Option<[&'static str; 2]>,
    shell: &'static str,
    /// Method, path and query.
    s3: Option<[&'static str; 3]>,
    mount: Option<&'static str>,
}

const fn row(
    (name, rights): (&'static str, Option<[&'static str; 2]>),
    shell: &'static str,
    s3: Option<[&'static str; 3]>,
    mount: Option<&'static str>,
) -> Operation {
    Operation {
        name,
        rights,
        shell,
        s3,
        mount,
    }
}

#[rustfmt::skip]
const OPERATIONS: [Operation; 9] = [
    row(("list keys", Some(["l", ""])), "key list s3v/@", Some(["GET", "/@", ""]), Some("ls s3v/@")),
    row(("read a key", Some(["", "r"])), "key cat s3v/@/key", Some(["GET", "/@/key", ""]), Some("cat s3v/@/key")),
    row(("create a key", Some(["c", ""])), "key put s3v/@/new input", Some(["PUT", "/@/new", ""]), Some("touch s3v/@/new")),
    row(("delete a key", Some(["", "d"])), "key delete s3v/@/doomed", Some(["DELETE", "/@/doomed", ""]), Some("rm -f s3v/@/doomed")),
    row(("rename a key", Some(["c", "d"])), "key rename s3v/@ old moved", None, Some("mv s3v/@/old s3v/@/moved")),
    row(("read an ACL", Some(["", "x"])), "key getacl s3v/@/key", Some(["GET", "/@/key", "acl"]), None),
    row(("change an ACL", Some(["", "y"])), "key addacl -a user:lp:r s3v/@/key", Some(["PUT", "/@/key", "acl"]), Some("chmod 600 s3v/@/key")),
    // After those on the ACL, because the key may get another owner.
    row(("replace a key", Some(["", "w"])), "key put s3v/@/key input", Some(["PUT", "/@/key", ""]), Some("echo > s3v/@/key")),
    row(("snapshots", None), "snapshot create s3v/@ monday", None, None),
];

/// One user on one interface.
enum Interface {
    Shell,
    S3(S3),
    Unsigned(S3),
    TrustedMount,
    /// Root's processes use it, so that only the OM can refuse.
    OwnMount(SecondMount),
}

impl Interface {
    /// Returns whether the operation succeeds, if this interface has it.
    fn attempt(
        &self,
        secure: &Secure,
        user: &str,
        operation: &Operation,
        bucket: &str,
    ) -> Option<bool> {
        let named = |text: &str| text.replace('@', bucket);
        Some(match self {
            Self::Shell => secure.may(user, &format!("sh {}", named(operation.shell))),
            Self::TrustedMount => secure.may_in_mount(user, &named(operation.mount?)),
            Self::OwnMount(mount) => {
                let script = named(operation.mount?);
                let output = Command::new("sh")
                    .args(["-c", &script])
                    .current_dir(mount.path())
                    .output();
                allowed(&output.unwrap(), &script)
            }
            Self::S3(s3) | Self::Unsigned(s3) => {
                let [method, path, query] = operation.s3?;
                let mut request = Request {
                    method,
                    path: named(path),
                    ..Request::default()
                };
                if !query.is_empty() {
                    request.query.push((query.into(), String::new()));
                    request.headers.extend(
                        (method == "PUT").then(|| ("x-amz-grant-read".into(), "id=lp".into())),
                    );
                }
                if matches!(self, Self::S3(_)) {
                    s3.sign(&mut request);
                }
                let response = s3.send(&request);
                assert!(
                    response.status < 300 || response.code() == "AccessDenied",
                    "{}",
                    response.text
                );
                response.status < 300
            }
        })
    }
}

/// Creates a bucket with the rights that the object interface gives by default.
fn fill(secure: &Secure, name: &str) {
    let owner = User::from_name(OWNER).unwrap().unwrap();
    let give = |path: &Path, mode| {
        chown(path, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    };
    let bucket = secure.cluster.bucket("s3v", name);
    give(&bucket, 0o750);
    for key in ["key", "old", "doomed"] {
        fs::write(bucket.join(key), "content").unwrap();
        give(&bucket.join(key), 0o640);
    }
}

#[test]
fn every_interface_allows_and_refuses_the_same_users() {
    check_all_interfaces(&Secure::start());
}

pub(super) fn check_all_interfaces(secure: &Secure) {
    let mut cases = vec![(
        "anonymous",
        "unsigned",
        Interface::Unsigned(secure.s3("lp")),
    )];
    for user in [OWNER, MEMBER, OTHER, ADMIN] {
        let dir = tempfile::tempdir().unwrap();
        let line = format!(
            "mount {} {}",
            secure.cluster.om_address(),
            dir.path().display()
        );
        let mount = SecondMount::spawn(secure.command(user, &line), dir);
        cases.push((user, "shell", Interface::Shell));
        cases.push((user, "s3", Interface::S3(secure.s3(user))));
        cases.push((user, "trusted", Interface::TrustedMount));
        cases.push((user, "own", Interface::OwnMount(mount)));
    }
    let mut wrong = Vec::new();
    for (user, name, interface) in &cases {
        let bucket = format!("{user}-{name}");
        fill(secure, &bucket);
        for operation in &OPERATIONS {
            let is_for_group = ["list keys", "read a key"].contains(&operation.name);
            let expected = [OWNER, ADMIN].contains(user) || (*user == MEMBER && is_for_group);
            if interface.attempt(secure, user, operation, &bucket) == Some(!expected) {
                wrong.push(format!("{bucket}: {}: expected {expected}", operation.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    secure.await_audit(&[OTHER, "games-shell", "no entry of the ACL grants it"]);
}

#[test]
fn each_right_allows_its_operations_and_no_others() {
    let secure = Secure::start();
    let interfaces = [
        ("shell", Interface::Shell),
        ("s3", Interface::S3(secure.s3(OTHER))),
    ];
    let mut wrong = Vec::new();
    for (at, [on_bucket, on_keys]) in OPERATIONS.iter().filter_map(|it| it.rights).enumerate() {
        for (name, interface) in &interfaces {
            let bucket = format!("{name}-{at}");
            fill(&secure, &bucket);
            secure.ok(
                OWNER,
                &format!("sh bucket addacl -a user:{OTHER}:r{on_bucket} s3v/{bucket}"),
            );
            for key in ["key", "old", "doomed"]
                .iter()
                .filter(|_| !on_keys.is_empty())
            {
                secure.ok(
                    OWNER,
                    &format!("sh key addacl -a user:{OTHER}:{on_keys} s3v/{bucket}/{key}"),
                );
            }
            for operation in &OPERATIONS {
                let has =
                    |[bucket, key]: [&str; 2]| on_bucket.contains(bucket) && on_keys.contains(key);
                // A user that may delete a key and create it again may replace it.
                let expected = operation.rights.is_some_and(has)
                    || (operation.name == "replace a key" && has(["c", "d"]));
                if interface.attempt(&secure, OTHER, operation, &bucket) == Some(!expected) {
                    wrong.push(format!(
                        "{name} with {on_bucket:?} {on_keys:?}: {}: expected {expected}",
                        operation.name
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_tested_operations_are_those_of_the_documentation() {
    let page = include_str!("../../../../docs/rights.md");
    for operation in &OPERATIONS {
        assert!(
            page.contains(&format!("\n| {}", operation.name)),
            "{}",
            operation.name
        );
    }
}
