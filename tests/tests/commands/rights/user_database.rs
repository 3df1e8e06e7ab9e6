//! A mount whose host fails to look up its users.

use std::os::unix::net::UnixListener;
use std::process::Child;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::listings::shared_buckets;
use super::*;

/// A mount in a mount namespace of its own.
struct Host(Child);

impl Host {
    fn run(&self, uid: u32, script: &str) -> Output {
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
    let secure = shared_buckets();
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
