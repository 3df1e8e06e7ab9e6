//! Hosts that fail to look up their users.

use std::os::unix::net::UnixListener;
use std::process::Child;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::listings::own_buckets;
use super::*;

/// A mount or a cluster in a mount namespace of its own.
pub(crate) struct Host(Child);

impl Host {
    pub(crate) fn run(&self, uid: u32, script: &str) -> Output {
        let options = format!(
            "--mount --target {} --setuid {uid} --setgid {uid} sh -c",
            self.0.id()
        );
        Command::new("nsenter")
            .args(options.split(' '))
            .arg(script)
            .output()
            .unwrap()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

#[test]
fn restrictions_bind_a_user_that_the_host_of_a_mount_cannot_look_up() {
    let secure = own_buckets();
    assert!(secure.may_in_mount(
        ADMIN,
        "cd s3v/tree && umask 22 && echo x | tee pay open && sync pay open"
    ));
    let script = "mkdir m; grep ^root: /etc/passwd >passwd; echo 'passwd: files' >nss
        mount --bind passwd /etc/passwd; mount --bind nss /etc/nsswitch.conf; exec $0 mount $1 $PWD/m";
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "sh", "-ec", script])
        .arg(binary())
        .arg(secure.cluster.om_address());
    let host = Host(
        command
            .current_dir(secure.cluster.scratch())
            .spawn()
            .unwrap(),
    );
    let dir = secure.cluster.scratch().display();
    let read = |uid, file: &str| host.run(uid, &format!("cat {dir}/m/s3v/tree/{file}"));
    let may_read = |uid, file| allowed(&read(uid, file), file);
    let uid = account(OTHER).uid.as_raw();
    wait_for(Duration::from_secs(60), || {
        let output = read(uid, "pay");
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });

    let policy = serde_json::json!({"Statement": [
        {"Effect": "Deny", "Principal": {"AWS": OTHER}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::tree/pay"}
    ]});
    assert!(
        secure
            .s3(ADMIN)
            .signed(&format!("PUT /tree?policy|{policy}"))
            .status
            < 300
    );
    assert_eq!([may_read(uid, "pay"), may_read(uid, "open")], [false, true]);
    secure.ok(ADMIN, &format!("user disable {OTHER}"));
    assert!(!may_read(uid, "open"));

    // No program can open a socket as a file, so each lookup fails.
    let _socket = UnixListener::bind(format!("{dir}/socket")).unwrap();
    let without_account = 47_114;
    assert!(
        host.run(0, &format!("mount --bind {dir}/socket /etc/passwd"))
            .status
            .success()
    );
    assert!(!may_read(without_account, "pay"));
    assert!(host.run(0, "umount /etc/passwd").status.success());
    assert!(may_read(without_account, "pay"));
}

/// A source of groups that fails while the file `down` exists.
pub(crate) const NSS_MODULE: &str = r#"
#include <errno.h>
#include <nss.h>
#include <unistd.h>
enum nss_status _nss_flaky_getgrnam_r(char *name, void *group, char *buffer, size_t size, int *error) {
    if (access(DIR "/down", F_OK)) return NSS_STATUS_NOTFOUND;
    *error = EAGAIN;
    return NSS_STATUS_TRYAGAIN;
}"#;

/// Starts a mounted cluster with the user database in `dir`.
pub(crate) fn start_cluster(dir: &Path) -> Host {
    let script = "mount --bind passwd /etc/passwd; mount --bind nss /etc/nsswitch.conf
        exec $0 up --dir $PWD/data --mount $PWD/m --auto-ports --datanodes 1 --set ozone.acl.enabled=true";
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script]).arg(binary());
    let host = Host(
        command
            .env("LD_LIBRARY_PATH", dir)
            .current_dir(dir)
            .spawn()
            .unwrap(),
    );
    wait_for(Duration::from_secs(120), || {
        let output = host.run(0, &format!("mountpoint {}/m", dir.display()));
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    host
}
