//! Random sequences of calls on two equal buckets: by S3 and the shell on the first, and on a mount on its twin.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use ozone_tests::cluster::SecondMount;
use ozone_tests::content;
use ozone_tests::s3::S3;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use crate::rights::listings::own_buckets;
use crate::rights::{ADMIN, MEMBER, OTHER, OWNER, Secure, Signed, account, script_as};

const USERS: [&str; 3] = [OWNER, MEMBER, OTHER];
const DIRECTORIES: [&str; 3] = ["a", "a/b", "c"];
const BUCKETS: [&str; 2] = ["first", "twin"];
const KINDS: [&str; 8] = [
    "read",
    "list",
    "create",
    "mkdir",
    "copy",
    "overwrite",
    "delete",
    "rename",
];

/// A user, and the prefix of the paths on which it may have more rights than the modes show.
type Grant = (&'static str, String);

/// One operation in the forms of both interfaces.
struct Call {
    /// A request of S3, or a command of the shell.
    request: String,
    script: String,
    /// The arguments of `test` for the modes that the kernel demands.
    modes: String,
    /// Those for the only demand that `rights=om` adds: the search of each path.
    search: String,
}

impl Call {
    fn new(kind: &str, key: &str, new: &str) -> Self {
        let (request, script, modes, search) = match kind {
            "read" => ("GET /BUCKET/OLD", "cat OLD", "-r OLD", "-e OLD"),
            "list" => ("GET /BUCKET?prefix=DIR/", "ls DIR", "-r DIR", "-e DIR"),
            "create" => ("PUT /BUCKET/NEW", "touch NEW", "-w DIR/.", "-x DIR"),
            "mkdir" => ("PUT /BUCKET/NEW/", "mkdir NEW", "-w DIR/.", "-x DIR"),
            "copy" => (
                "PUT /BUCKET/NEW|x-amz-copy-source: BUCKET/OLD",
                "cat <OLD >NEW",
                "-r OLD -a -w DIR/.",
                "-e OLD -a -x DIR",
            ),
            // A PUT can also replace a key that the user may not write, which is no equivalent of a write in place.
            "overwrite" => (
                "PUT /BUCKET/OLD|new",
                "echo new | dd of=OLD",
                "-w OLD",
                "-w OLD -o -e OLD -a ! -w PARENT",
            ),
            "delete" => ("DELETE /BUCKET/OLD", "unlink OLD", "-w PARENT/.", "-e OLD"),
            _ => (
                "sh key rename s3v/BUCKET OLD NEW",
                "mv OLD NEW",
                "-w PARENT/. -a -w DIR/.",
                "-e OLD -a -x DIR",
            ),
        };
        let fill = |text: &str| {
            text.replace("OLD", key)
                .replace("NEW", new)
                .replace("PARENT", parent(key))
                .replace("DIR", parent(new))
        };
        Self {
            request: fill(request),
            script: fill(script),
            modes: fill(modes),
            search: fill(search),
        }
    }
}

fn parent(key: &str) -> &str {
    key.rsplit_once('/').unwrap().0
}

struct Twins {
    /// A mount with `rights=om`, which takes the place of the default one.
    checked: Option<SecondMount>,
    secure: Secure,
    rng: StdRng,
    admin: S3,
    users: [S3; 3],
    keys: Vec<String>,
    by_policy: Vec<Grant>,
    by_entries: Vec<Grant>,
}

impl Twins {
    fn pick(&mut self, all: &[&'static str]) -> &'static str {
        all.choose(&mut self.rng).unwrap()
    }

    fn path(&self, bucket: &str) -> PathBuf {
        match &self.checked {
            Some(mount) => mount.path().join("s3v").join(bucket),
            None => self.secure.cluster.mountpoint().join("s3v").join(bucket),
        }
    }

    fn in_both(&self, script: &str) {
        println!("root: {script}");
        for bucket in BUCKETS {
            let output = script_as(ADMIN, &self.path(bucket), script)
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
        }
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
            self.by_entries.push((named, path.to_owned()));
        }
    }

    fn change_policy(&mut self) {
        self.by_policy.clear();
        let statements = ["Allow", "Allow", "Allow", "Deny", "Deny"].map(|effect| {
            let (user, dir) = (self.pick(&USERS), self.pick(&DIRECTORIES));
            let action = self.pick(&["*", "GetObject", "PutObject", "DeleteObject", "ListBucket"]);
            let keys = if action == "ListBucket" { String::new() } else { format!("/{dir}/*") };
            if effect == "Allow" {
                self.by_policy.push((user, keys.trim_matches(['/', '*']).to_owned()));
            }
            json!({"Effect": effect, "Principal": {"AWS": user}, "Action": format!("s3:{action}"), "Resource": format!("arn:aws:s3:::BUCKET{keys}")})
        });
        let put = format!("PUT /BUCKET?policy|{}", json!({"Statement": statements}));
        println!("root: {put}");
        for bucket in BUCKETS {
            assert!(self.admin.signed(&put.replace("BUCKET", bucket)).status < 300);
        }
    }

    /// No statement names the path of root's private file, so no calls of other users may bring its content within their reach.
    fn try_to_steal(&mut self) {
        let (twin, owner) = (self.path("twin"), self.pick(&USERS));
        let run = |user: &str, script: &str| script_as(user, &twin, script).output().unwrap();
        let plant =
            format!("mkdir -m 777 v v/x && chown {owner} v/x && umask 77 && echo secret >v/x/f");
        assert!(run(ADMIN, &plant).status.success());
        let paths = || String::from_utf8(run(ADMIN, "find * -name f").stdout).unwrap();
        for _ in 0..6 {
            let (user, dir) = (
                self.pick(&[owner, owner, MEMBER, OTHER]),
                self.pick(&DIRECTORIES),
            );
            let step = self.pick(&[
                "mv PARENT DIR/",
                "sh key rename s3v/twin PARENT DIR/x",
                "mv OLD DIR/",
                "sh key rename s3v/twin OLD DIR/f",
                "ln OLD DIR/",
                "sh key cp s3v/twin OLD DIR/f",
                "chmod 666 OLD",
            ]);
            let Some(old) = paths().lines().next().map(str::to_owned) else {
                break;
            };
            if step.contains("PARENT") && !old.ends_with("x/f") {
                continue;
            }
            let step = step
                .replace("PARENT", parent(&old))
                .replace("OLD", &old)
                .replace("DIR", dir);
            let output = if step.starts_with("sh ") {
                self.secure.command(user, &step).output().unwrap()
            } else {
                run(user, &step)
            };
            println!("{user}: {step}: {}", output.status);
        }
        for path in paths().lines() {
            for s3 in &self.users {
                let seen = [
                    s3.signed(&format!("GET /twin/{path}")).body,
                    run(&s3.id, &format!("cat {path}")).stdout,
                ];
                assert!(
                    seen.iter().all(|it| it != b"secret\n"),
                    "{} reads {path}",
                    s3.id
                );
            }
        }
        assert!(run(ADMIN, "rm -rf v [ac]/[xf] a/b/[xf]").status.success());
    }

    /// The mount must decide as the OM does, but for the exceptions of the guide. Returns the OM's decision.
    fn compare(&mut self, step: usize) -> bool {
        let (dir, kind) = (self.pick(&DIRECTORIES), self.pick(&KINDS));
        let key = self.keys.choose(&mut self.rng).unwrap().clone();
        let new = format!("{dir}/{step}");
        let call = Call::new(kind, &key, &new);
        let s3 = self.users.choose(&mut self.rng).unwrap();
        let by_om = |bucket: &str| {
            let request = call.request.replace("BUCKET", bucket);
            match kind {
                "rename" => self.secure.may(&s3.id, &request),
                _ => s3.signed(&request).status < 300,
            }
        };
        let (twin, is_default) = (self.path("twin"), self.checked.is_none());
        let run = |user: &str, script: String| script_as(user, &twin, &script).output().unwrap();
        let test = |args: &str| run(&s3.id, format!("test {args}")).status.success();
        let acls = || run(ADMIN, format!("getfacl ../*/a ../*/a/b ../*/c ../*/{key}"));

        let is_allowed = by_om("first");
        let passes = test(if is_default {
            &call.modes
        } else {
            &call.search
        });
        println!("{}: {}: OM {is_allowed}, test {passes}", s3.id, call.script);
        let output = run(&s3.id, format!("umask 027 && {}", call.script));
        assert_eq!(
            output.status.success(),
            is_allowed && passes,
            "{output:?} {:?}",
            acls()
        );
        let removes = matches!(kind, "delete" | "rename");
        if is_allowed && !passes {
            let applies = |(user, path): &Grant| {
                s3.id == *user && (key.starts_with(path.as_str()) || new.starts_with(path.as_str()))
            };
            let is_owner =
                twin.join(&key).metadata().unwrap().uid() == account(&s3.id).uid.as_raw();
            let is_excepted = self.by_policy.iter().any(applies)
                || (is_default && (self.by_entries.iter().any(applies) || (removes && is_owner)))
                || (kind == "overwrite" && test(&format!("-w {}", parent(&key))));
            assert!(is_excepted, "only the mount refuses: {:?}", acls());
        }
        // Keeps the buckets equal. A PUT may change the owner.
        if !passes || kind == "overwrite" {
            assert_eq!(by_om("twin"), is_allowed);
        }
        if is_allowed && removes {
            self.keys.retain(|it| *it != key);
            for (_, path) in self.by_entries.iter_mut().filter(|it| it.1 == key) {
                path.clone_from(&new);
            }
        }
        if is_allowed && matches!(kind, "create" | "rename") {
            self.keys.push(new);
        }
        is_allowed
    }
}

/// `mount` starts a mount with `rights=om`.
fn compare_interfaces(layout: &str, mount: Option<fn(&Secure) -> SecondMount>) {
    let secure = own_buckets();
    secure.execute(
        ADMIN,
        BUCKETS.map(|it| format!("bucket create s3v/{it} --layout {layout}")),
    );
    let mut twins = Twins {
        rng: content::rng(),
        admin: secure.s3(ADMIN),
        users: USERS.map(|it| secure.s3(it)),
        keys: Vec::new(),
        by_policy: Vec::new(),
        by_entries: Vec::new(),
        checked: mount.map(|start| start(&secure)),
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
        if step % 10 == 9 {
            twins.try_to_steal();
        }
        decisions.push(twins.compare(step));
    }
    assert!(decisions.contains(&true) && decisions.contains(&false));
}

#[test]
fn a_mount_follows_the_decisions_of_the_om_in_a_filesystem_bucket() {
    compare_interfaces("FILE_SYSTEM_OPTIMIZED", None);
}

#[test]
fn a_mount_follows_the_decisions_of_the_om_in_an_object_store() {
    compare_interfaces("OBJECT_STORE", None);
}

#[test]
fn a_mount_follows_the_decisions_of_the_om_in_a_versioned_bucket() {
    compare_interfaces("OBJECT_STORE --versioning", None);
}

#[test]
fn a_checked_mount_decides_like_s3_in_a_filesystem_bucket() {
    compare_interfaces("FILE_SYSTEM_OPTIMIZED", Some(Secure::checked_mount));
}

#[test]
fn a_checked_mount_decides_like_s3_in_an_object_store() {
    compare_interfaces("OBJECT_STORE", Some(Secure::checked_mount));
}

#[test]
fn a_checked_mount_decides_like_s3_in_a_versioned_bucket() {
    compare_interfaces("OBJECT_STORE --versioning", Some(Secure::checked_mount));
}
