//! A mount for several users with `-o rights=om`.

use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::unistd::User;
use ozone_tests::cluster::SecondMount;
use ozone_tests::{Cluster, ClusterOptions};

use super::{ADMIN, MEMBER, OTHER, OWNER, Secure, allowed};

pub(crate) struct Checked {
    mount: SecondMount,
    pub(crate) secure: Secure,
}

impl Secure {
    /// Mounts the cluster for all users, with `rights=om`.
    pub(crate) fn checked_mount(&self) -> SecondMount {
        let dir = tempfile::tempdir().unwrap();
        let line = format!(
            "mount -o rights=om {} {}",
            self.cluster.om_address(),
            dir.path().display()
        );
        self.cluster
            .adopt(SecondMount::spawn(self.command(ADMIN, &line), dir))
    }
}

impl Checked {
    /// The owner has a `tree` and a `flat` bucket, each with `dir/key`. The other users may pass through the volume.
    pub(crate) fn new(secure: Secure) -> Self {
        let vol = secure.cluster.volume();
        secure.ok(ADMIN, &format!("sh volume create {vol} --user {OWNER}"));
        secure.ok(
            OWNER,
            &format!("sh volume addacl -a user:{OTHER}:r,user:{MEMBER}:r {vol}"),
        );
        secure.ok(OWNER, &format!("sh bucket create {vol}/tree"));
        secure.ok(
            OWNER,
            &format!("sh bucket create {vol}/flat --layout OBJECT_STORE"),
        );
        let mount = secure.checked_mount();
        let checked = Self { mount, secure };
        let fill = "umask 027 && for b in tree flat; do mkdir $b/dir && echo secret >$b/dir/key || exit; done";
        assert!(checked.may(OWNER, fill));
        checked
    }

    pub(crate) fn may(&self, user: &str, script: &str) -> bool {
        let account = User::from_name(user).unwrap().unwrap();
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!(
            "cd {} && {script}",
            self.mount
                .path()
                .join(self.secure.cluster.volume())
                .display()
        ));
        command
            .current_dir("/")
            .uid(account.uid.as_raw())
            .gid(account.gid.as_raw());
        allowed(&command.output().unwrap(), script)
    }

    /// Asserts a refusal, and a further one in the audit log.
    #[track_caller]
    pub(crate) fn refused(&self, user: &str, script: &str) {
        let count = || {
            let log = self.secure.audit_log();
            log.lines()
                .filter(|line| line.contains(user) && line.contains("PERMISSION_DENIED"))
                .count()
        };
        // The log keeps the order of its lines.
        let mark = |name: &str| {
            let name = format!("{name}{}", self.secure.audit_log().len());
            assert!(!self.mount.path().join(&name).exists());
            self.secure.await_audit(&[&name]);
        };
        mark("before");
        let before = count();
        assert!(!self.may(user, script), "{script}");
        mark("after");
        assert!(count() > before, "not audited: {script}");
    }
}

#[test]
fn a_reader_cannot_change_an_object_that_another_user_is_uploading() {
    let checked = Checked::new(Secure::shared());
    let vol = checked.secure.cluster.volume();
    let path = checked.mount.path().join(format!("{vol}/flat/dir/key"));
    let mut upload = fs::OpenOptions::new().append(true).open(&path).unwrap();
    for _ in 0..2 {
        for script in [
            "perl -e 'truncate \"flat/dir/key\", 0 or die $!'",
            "chmod 666 flat/dir/key",
            "rm -f flat/dir/key",
        ] {
            assert!(!checked.may(MEMBER, script), "{script}");
        }
        upload.write_all(b"more\n").unwrap();
    }
    drop(upload);
    assert_eq!(
        checked
            .secure
            .ok(OWNER, &format!("sh key cat {vol}/flat/dir/key")),
        "secret\nmore\nmore\n"
    );
    assert!(checked.may(OWNER, "cd flat/.snapshot"));
}

#[test]
fn a_mount_does_not_leave_the_check_to_an_om_that_makes_none() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica().without_acls());
    let dir = tempfile::tempdir().unwrap();
    let output = cluster.ozone(&[
        "mount",
        "-o",
        "rights=om",
        cluster.om_address(),
        dir.path().to_str().unwrap(),
    ]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("ozone.acl.enabled=true"),
        "{error}"
    );
}
