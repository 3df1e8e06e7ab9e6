//! The certificate of a mount host, and its limits.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::cluster::SecondMount;
use ozone_tests::wait::wait_for;

use crate::rights::{ADMIN, OTHER, OWNER, Secure, allowed, script_as};

/// The name of the certificate's file. Commands with it run as root.
const HOST: &str = "host";
const WORK: &str = "mkdir d && seq 300000 >d/a && echo x >>d/a && cp d/a d/b && mv d/b d/c && chmod 600 d/c && sync d/c \
    && flock d/c cmp d/a d/c && truncate -s 5 d/c && mv d e && ls -l e && df . && rm -r e";

/// Creates the buckets `tree` and `flat` of `owner`, each with two files of root, and mounts them with the role `mount`.
/// Also returns the path of their volume in that mount.
fn start(owner: &str, limits: &str) -> (Secure, SecondMount, PathBuf) {
    let secure = Secure::shared();
    let vol = secure.cluster.volume();
    secure.execute(
        ADMIN,
        [
            format!("volume create {vol}"),
            format!("bucket create {vol}/tree --user {owner}"),
            format!("bucket create {vol}/flat --user {owner} --layout OBJECT_STORE"),
        ],
    );
    let fill = format!(
        "chmod 755 {vol} && for b in {vol}/*; do chmod 1777 $b; seq 99999 | tee $b/public >$b/private; chmod 640 $b/private; done"
    );
    assert!(secure.may_in_mount(ADMIN, &fill));
    secure.ok(
        ADMIN,
        format!("admin cert mount {HOST}.pem {limits}").trim_end(),
    );
    let mount = secure.mount(HOST);
    let volume = mount.path().join(vol);
    (secure, mount, volume)
}

#[track_caller]
fn assert_in_both(volume: &Path, user: &str, script: &str, is_allowed: bool) {
    for bucket in ["tree", "flat"] {
        let output = script_as(user, &volume.join(bucket), script)
            .output()
            .unwrap();
        assert_eq!(
            allowed(&output, script),
            is_allowed,
            "{user} in {bucket}: {script}: {output:?}"
        );
    }
}

#[test]
fn a_mount_host_serves_files_and_snapshots_but_lifts_no_protection() {
    let (secure, _mount, volume) = start(OWNER, "");
    assert_in_both(&volume, OWNER, WORK, true);
    assert_in_both(
        &volume,
        OWNER,
        "mkdir .snapshot/first && ls .snapshot && cmp public .snapshot/first/public",
        true,
    );
    assert_in_both(
        &volume,
        OTHER,
        "mkdir .snapshot/second || rmdir .snapshot/first",
        false,
    );
    assert_in_both(&volume, OWNER, "rmdir .snapshot/first", true);
    assert!(!secure.audit_log().contains("the role mount"));

    let vol = secure.cluster.volume();
    let locks = [
        format!("bucket create {vol}/safe --object-lock --layout fso"),
        format!("bucket set-object-lock {vol}/safe --mode governance --days 30"),
        format!("key put {vol}/safe/base input"),
    ];
    secure.execute(ADMIN, locks);
    for line in [
        format!("sh key lock {vol}/safe/base --legal-hold off"),
        format!("sh key delete {vol}/safe/base --bypass-governance"),
        format!("sh bucket set-object-lock {vol}/safe --mode governance --days 1"),
        format!("sh bucket addacl -a world::a {vol}/safe"),
        "s3 deletepolicy safe".to_owned(),
    ] {
        assert!(!secure.may(HOST, &line), "{line}");
    }
    secure.ok(HOST, &format!("sh key info {vol}/safe/base"));
}

/// For `ozone fs`, all of `/tmp` is one volume, as a mount point such as `/data` is for all commands.
#[test]
fn a_mount_host_can_use_paths_unless_its_mount_point_names_a_volume() {
    let secure = Secure::start();
    secure.ok(ADMIN, "sh volume create vol");
    secure.ok(ADMIN, &format!("admin cert mount {HOST}.pem"));
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let (om, point) = (secure.cluster.om_address(), dir.path().display());
    let (mount, stat) = (
        format!("mount {om} {point}"),
        format!("fs -stat {point}/vol"),
    );
    let subtree = format!("{point}/vol");
    let _mount = SecondMount::spawn(secure.command(HOST, &mount), dir);
    let errors = || {
        let output = secure.command(HOST, &stat).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    wait_for(Duration::from_secs(90), || match errors() {
        text if text.contains("cannot use the path") => Err(text),
        _ => Ok(()),
    });
    secure.ok(
        ADMIN,
        &format!("admin cert mount part.pem --subtree {subtree}"),
    );
    let read = ["x509", "-noout", "-subject", "-in", "part.pem"];
    let mut openssl = std::process::Command::new("openssl");
    let subject = openssl
        .args(read)
        .current_dir(secure.cluster.scratch())
        .output()
        .unwrap();
    let subject = String::from_utf8(subject.stdout).unwrap();
    assert!(
        subject.contains("/vol") && !subject.contains("/tmp"),
        "{subject}"
    );

    secure.ok(ADMIN, "sh volume create tmp");
    let text = errors();
    assert!(text.contains("ambiguous"), "{text}");
}

#[test]
fn a_read_only_host_changes_nothing_even_after_a_remount() {
    let (secure, _mount, volume) = start(OWNER, "--read-only");
    assert_in_both(
        &volume,
        ADMIN,
        "ls -l && df . && flock -s public cmp public private && test ! -w public",
        true,
    );
    assert!(!secure.audit_log().contains("PERMISSION_DENIED"));
    assert_in_both(
        &volume,
        ADMIN,
        "mount -i -o remount,rw $(realpath ../..)",
        true,
    );
    for script in [
        "mkdir new",
        "rm public",
        "chmod 666 public",
        "truncate -s 1 public",
        "mv public new",
        "mkdir .snapshot/new",
    ] {
        assert_in_both(&volume, ADMIN, script, false);
    }
}

#[test]
fn a_host_that_squashes_root_has_only_the_rights_of_ordinary_users() {
    let (secure, _mount, volume) = start(ADMIN, "--squash-root");
    assert_in_both(
        &volume,
        OTHER,
        &format!("umask 077 && {WORK} && seq 99999 >own && cmp own public"),
        true,
    );
    assert_in_both(
        &volume,
        ADMIN,
        "cp public new && chmod 4755 new && test $(stat -c %U%a new) = nobody755",
        true,
    );
    for script in [
        "cat private",
        "cat own",
        "rm -f public",
        "chmod 666 public",
        "chown root new",
        "mkdir .snapshot/new",
    ] {
        assert_in_both(&volume, ADMIN, script, false);
    }

    let vol = secure.cluster.volume();
    assert!(!secure.may(HOST, &format!("sh key info {vol}/tree/private")));
}
