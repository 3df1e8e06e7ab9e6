//! The commands that `ozone up` suggests, and the takeover of a mount, work for an unprivileged user.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use nix::unistd::User;
use ozone_tests::cluster::copy_binary;
use tempfile::TempDir;

/// An unprivileged user that exists on every system.
const USER: &str = "nobody";

/// Runs a script as `USER` in `home`, in a private mount namespace where /dev/fuse has udev's usual mode 0666.
fn as_user(home: &Path, script: &str) -> Output {
    let user = User::from_name(USER).unwrap().expect("the user `nobody`");
    let setup = format!(
        "set -e; mount -t tmpfs -o mode=755 none \"$1\"; mknod -m 666 \"$1/fuse\" c 10 229; \
         mount --bind \"$1/fuse\" /dev/fuse; cd \"$2\"; \
         exec setpriv --reuid {} --regid {} --clear-groups env HOME=\"$2\" bash -c \"$3\"",
        user.uid, user.gid
    );
    let device = home.parent().unwrap().join("device");
    fs::create_dir(&device).unwrap();
    let mut command = Command::new("unshare");
    command.args([
        "-m",
        "--propagation",
        "private",
        "bash",
        "-c",
        &setup,
        "setup",
    ]);
    command.arg(device).arg(home).arg(script);
    command.output().expect("unshare, of util-linux")
}

/// Returns a directory, the home of `USER` and the binary in it, and that user.
fn install() -> (TempDir, PathBuf, PathBuf, User) {
    let scratch = tempfile::tempdir().unwrap();
    let (home, ozone) = (scratch.path().join("home"), scratch.path().join("ozone"));
    fs::set_permissions(scratch.path(), fs::metadata("/usr").unwrap().permissions()).unwrap();
    fs::create_dir(&home).unwrap();
    let user = User::from_name(USER).unwrap().expect("the user `nobody`");
    chown(&home, Some(user.uid.as_raw()), Some(user.gid.as_raw())).unwrap();
    // The build directory may be inaccessible to that user.
    copy_binary(&ozone);
    (scratch, home, ozone, user)
}

#[test]
fn a_mount_by_fusermount_survives_a_crash_and_the_next_server_unmounts_it() {
    let (_scratch, home, ozone, _) = install();
    let script = format!(
        "mkdir mnt second; {0} up --auto-ports --datanodes 1 --dir data --mount mnt > summary 2>&1 & up=$!
        trap 'kill -9 $up $guard 2>/dev/null || true' EXIT
        for n in $(seq 600); do grep -q ^Ctrl-C summary && break; kill -0 $up || break; sleep 0.1; done
        {0} mount $(sed -n 's/^ *OM *\\([^ ]*\\).*/\\1/p' summary) second & guard=$!
        for n in $(seq 600); do ls -l /proc/$guard/fd | grep -q /fuse && break; sleep 0.1; done
        set -ex; mkdir -p second/vol/bucket; exec 3> second/vol/bucket/file
        echo old >&3; sync second/vol/bucket/file
        kill -9 $(cat /proc/$guard/task/$guard/children); stat -f second >&2
        echo new >&3; exec 3>&-
        kill $guard; wait $guard; rmdir second; cat mnt/vol/bucket/file",
        ozone.display()
    );
    let output = as_user(&home, &script);
    assert!(output.stdout.ends_with(b"old\nnew\n"), "{output:?}");
}

#[test]
fn an_unprivileged_user_can_start_and_use_a_cluster() {
    let (_scratch, home, ozone, user) = install();
    let script = format!(
        "mkdir mnt; {} up --auto-ports --datanodes 1 --dir data --mount mnt > summary 2>&1 & up=$!
        trap 'kill -9 $up 2>/dev/null || true' EXIT
        for n in $(seq 600); do grep -q ^Ctrl-C summary && break; kill -0 $up || break; sleep 0.1; done
        cat summary; sed -n '/^Try:/,/^Ctrl-C/{{s/^Try://;/^Ctrl-C/d;p}}' summary > lines
        set -e; bash -e lines; stat -c 'root of %U' mnt; stat -c 'file of %U' mnt/vol/bucket/file
        {0} sh --set ozone.om.address=$(sed -n 's/^ *OM *\\([^ ]*\\).*/\\1/p' summary) volume info vol
        kill -INT $up
        while kill -0 $up 2>/dev/null; do if grep 'cannot unmount' summary; then exit 1; fi; sleep 0.1; done
        wait $up",
        ozone.display()
    );
    let output = as_user(&home, &script);
    let stdout = String::from_utf8_lossy(&output.stdout);
    let all = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{all}");
    for words in [
        "\nhello\n",
        &format!("root of {USER}"),
        &format!("file of {USER}"),
    ] {
        assert!(stdout.contains(words), "no {words:?}: {all}");
    }
    assert!(stdout.contains(&format!("\"owner\" : \"{USER}\"")), "{all}");
    assert_eq!(
        fs::metadata(home.join("data")).unwrap().uid(),
        user.uid.as_raw()
    );
}
