//! Random sequences of calls on two equal buckets: by S3 and the shell on the first, and on a mount on its twin.

use ozone_tests::content;
use ozone_tests::s3::S3;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::listings::shared_buckets;
use super::{ADMIN, MEMBER, OTHER, OWNER, Secure, Signed, script_as};

const USERS: [&str; 3] = [OWNER, MEMBER, OTHER];
const DIRECTORIES: [&str; 3] = ["a", "a/b", "c"];
const BUCKETS: [&str; 2] = ["first", "twin"];

struct Twins {
    secure: Secure,
    rng: StdRng,
    admin: S3,
    users: [S3; 3],
    keys: Vec<String>,
}

impl Twins {
    fn pick(&mut self, all: &[&'static str]) -> &'static str {
        all.choose(&mut self.rng).unwrap()
    }

    fn in_both(&self, script: &str) {
        println!("root: {script}");
        assert!(self.secure.may_in_mount(
            ADMIN,
            &format!("for b in first twin; do (cd s3v/$b && {script}) || exit; done")
        ));
    }

    fn change_permissions(&mut self, path: &str) {
        let mode = self.pick(if DIRECTORIES.contains(&path) {
            &["777", "777", "777", "775", "770", "711", "700"]
        } else {
            &["666", "644", "660", "600"]
        });
        let (owner, named, bits) = (
            self.pick(&USERS),
            self.pick(&USERS),
            self.pick(&["rwld", "rl", "", ""]),
        );
        self.in_both(&format!("chown {owner}: {path} && chmod {mode} {path}"));
        if !bits.is_empty() {
            let slash = if DIRECTORIES.contains(&path) { "/" } else { "" };
            let lines = BUCKETS
                .map(|it| format!("key addacl -a user:{named}:{bits} s3v/{it}/{path}{slash}"));
            println!("root: {}", lines[0]);
            self.secure.execute(ADMIN, lines);
        }
    }

    fn change_policy(&mut self) {
        let statements = ["Allow", "Deny", "Deny"].map(|effect| {
            let (user, dir) = (self.pick(&USERS), self.pick(&DIRECTORIES));
            let action = self.pick(&["*", "GetObject", "PutObject", "DeleteObject", "ListBucket"]);
            let keys = if action == "ListBucket" { String::new() } else { format!("/{dir}/*") };
            json!({"Effect": effect, "Principal": {"AWS": user}, "Action": format!("s3:{action}"), "Resource": format!("arn:aws:s3:::BUCKET{keys}")})
        });
        let put = format!("PUT /BUCKET?policy|{}", json!({"Statement": statements}));
        println!("root: {put}");
        for bucket in BUCKETS {
            assert!(self.admin.signed(&put.replace("BUCKET", bucket)).status < 300);
        }
    }

    /// The mount must allow a call exactly if the OM and the modes do. Returns the OM's decision.
    fn compare(&mut self, step: usize) -> bool {
        let (dir, kind) = (
            self.pick(&DIRECTORIES),
            self.pick(&["read", "read", "list", "create", "delete", "rename"]),
        );
        let (key, new) = (
            self.keys.choose(&mut self.rng).unwrap().clone(),
            format!("{dir}/{step}"),
        );
        let parent = key.rsplit_once('/').unwrap().0;
        let (call, script, modes) = match kind {
            "read" => (
                format!("GET /BUCKET/{key}"),
                format!("cat {key}"),
                format!("-r {key}"),
            ),
            "list" => (
                format!("GET /BUCKET?prefix={dir}/"),
                format!("ls {dir}"),
                format!("-r {dir}"),
            ),
            "create" => (
                format!("PUT /BUCKET/{new}"),
                format!("umask 027 && touch {new}"),
                format!("-w {dir}/."),
            ),
            "delete" => (
                format!("DELETE /BUCKET/{key}"),
                format!("unlink {key}"),
                format!("-w {parent}/."),
            ),
            _ => (
                format!("sh key rename s3v/BUCKET {key} {new}"),
                format!("mv {key} {new}"),
                format!("-w {parent}/. -a -w {dir}/."),
            ),
        };
        let s3 = self.users.choose(&mut self.rng).unwrap();
        let by_om = |bucket| match kind {
            "rename" => self.secure.may(&s3.id, &call.replace("BUCKET", bucket)),
            _ => s3.signed(&call.replace("BUCKET", bucket)).status < 300,
        };
        let twin = self.secure.cluster.mountpoint().join("s3v/twin");
        let in_mount = |script: &str| {
            script_as(&s3.id, &twin, script)
                .output()
                .unwrap()
                .status
                .success()
        };
        let (is_allowed, by_modes) = (by_om("first"), in_mount(&format!("test {modes}")));
        println!("{}: {script}: OM {is_allowed}, modes {by_modes}", s3.id);
        let acls = || {
            script_as(
                ADMIN,
                &twin,
                &format!("getfacl ../*/{dir} ../*/{parent} ../*/{key}"),
            )
            .output()
        };
        assert_eq!(in_mount(&script), is_allowed && by_modes, "{:?}", acls());
        if !by_modes {
            assert_eq!(by_om("twin"), is_allowed);
        }
        if is_allowed {
            self.keys
                .retain(|it| *it != key || !matches!(kind, "delete" | "rename"));
            self.keys
                .extend(matches!(kind, "create" | "rename").then_some(new));
        }
        is_allowed
    }
}

fn compare_interfaces(layout: &str) {
    let secure = shared_buckets();
    secure.execute(
        ADMIN,
        BUCKETS.map(|it| format!("bucket create s3v/{it} --layout {layout}")),
    );
    let mut twins = Twins {
        rng: content::rng(),
        admin: secure.s3(ADMIN),
        users: USERS.map(|it| secure.s3(it)),
        keys: Vec::new(),
        secure,
    };
    twins.in_both("chmod 755 . && mkdir -m 777 a a/b c");
    let mut decisions = Vec::new();
    for step in 0..content::number("STEPS", 150) {
        if step % 5 == 0 || twins.keys.is_empty() {
            let dir = twins.pick(&DIRECTORIES);
            let key = format!("{dir}/given{step}");
            twins.in_both(&format!("echo text >{key}"));
            twins.change_permissions(&key);
            twins.change_permissions(dir);
            twins.keys.push(key);
        }
        if step % 20 == 19 {
            twins.change_policy();
        }
        decisions.push(twins.compare(step));
    }
    assert!(decisions.contains(&true) && decisions.contains(&false));
}

#[test]
fn a_mount_follows_the_decisions_of_the_om_in_a_filesystem_bucket() {
    compare_interfaces("FILE_SYSTEM_OPTIMIZED");
}

#[test]
fn a_mount_follows_the_decisions_of_the_om_in_an_object_store() {
    compare_interfaces("OBJECT_STORE");
}
