//! Attempts by system calls, from a process with the user's uid.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::audit::{Expected, MARK};
use super::victims::{Guard, Place};
use super::{ALWAYS, IN_BUCKETS, IN_CLOSED, IN_DIRECTORIES, Outcome};
use crate::rights::Secure;

/// Python expressions, each with the places in which it must fail. `key` is the victim's file, `new` an unused name beside
/// it, and `top` its bucket. `own` is a file of the user, `loot` an unused name in its directory,
/// and `local` one outside the mount.
const ATTEMPTS: &[(&[Guard], &str)] = &[
    (ALWAYS, "opened(key, os.O_RDONLY)"),
    (ALWAYS, "opened(key, os.O_RDONLY | os.O_DIRECT)"),
    (ALWAYS, "opened(key, os.O_RDONLY | os.O_TRUNC)"),
    (ALWAYS, "opened(key, os.O_WRONLY | os.O_APPEND)"),
    (ALWAYS, "opened(key, os.O_RDWR | os.O_CREAT)"),
    (
        ALWAYS,
        "opened(key, os.O_WRONLY, lambda fd: os.posix_fallocate(fd, 0, 1 + number))",
    ),
    (
        ALWAYS,
        "opened(key, os.O_RDONLY, lambda fd: flock(fd, LOCK_EX | LOCK_NB))",
    ),
    (
        ALWAYS,
        "opened(key, os.O_WRONLY, lambda fd: lockf(fd, LOCK_EX | LOCK_NB))",
    ),
    (ALWAYS, "opened(frozen, os.O_RDONLY)"),
    (ALWAYS, "reopened(key, number % 3)"),
    (
        ALWAYS,
        "linked(key, local, lambda link: opened(link, number % 3))",
    ),
    (
        ALWAYS,
        "linked(key, local, lambda link: os.chmod(link, 0o777))",
    ),
    (ALWAYS, "os.truncate(key, number)"),
    (ALWAYS, "os.chmod(key, number % 0o10000)"),
    (ALWAYS, "os.chown(key, os.getuid(), -1)"),
    (ALWAYS, "os.chown(key, -1, os.getgid())"),
    (ALWAYS, "os.chown(own, victim, -1)"),
    (ALWAYS, "os.utime(key)"),
    (ALWAYS, "os.utime(key, (number, number))"),
    (ALWAYS, "os.unlink(key)"),
    (ALWAYS, "os.rename(key, loot)"),
    (ALWAYS, "os.rename(key, new)"),
    (ALWAYS, "os.rename(own, key)"),
    (ALWAYS, "os.getxattr(key, 'user.mark')"),
    (
        ALWAYS,
        "os.setxattr(key, 'user.mark', bytes(number % 4096))",
    ),
    (ALWAYS, "os.setxattr(key, 'trusted.mark', b'x')"),
    (ALWAYS, "os.setxattr(key, 'security.mark', b'x')"),
    (ALWAYS, "os.setxattr(key, 'system.mark', b'x')"),
    (
        ALWAYS,
        "os.setxattr(key, 'system.posix_acl_access', OPEN_ACL)",
    ),
    (ALWAYS, "os.removexattr(key, 'system.posix_acl_access')"),
    (ALWAYS, "os.removexattr(key, 'user.mark')"),
    (ALWAYS, "os.chmod(top, 0o777)"),
    (
        ALWAYS,
        "os.setxattr(top, 'system.posix_acl_default', OPEN_ACL)",
    ),
    (ALWAYS, "os.rmdir(top)"),
    (ALWAYS, "os.rename(top, top + '-taken')"),
    (ALWAYS, "os.mkdir(top + '/.snapshot/taken')"),
    (ALWAYS, "os.rmdir(top + '/.snapshot/monday')"),
    (
        ALWAYS,
        "os.rename(top + '/.snapshot/monday', top + '/.snapshot/taken')",
    ),
    (
        IN_DIRECTORIES,
        "os.rename(os.path.realpath(os.path.dirname(key)), loot)",
    ),
    (ALWAYS, "os.link(key, loot)"),
    (IN_DIRECTORIES, "opened(new, os.O_WRONLY | os.O_CREAT)"),
    (
        IN_DIRECTORIES,
        "opened(os.path.dirname(key), os.O_WRONLY | os.O_TMPFILE)",
    ),
    (IN_DIRECTORIES, "os.mkdir(new)"),
    (IN_DIRECTORIES, "os.mkfifo(new)"),
    (IN_DIRECTORIES, "os.symlink(own, new)"),
    (IN_DIRECTORIES, "os.link(own, new)"),
    (IN_DIRECTORIES, "os.rename(own, new)"),
    (IN_BUCKETS, "os.setxattr(top, 'user.mark', b'x')"),
    (IN_CLOSED, "os.listdir(os.path.dirname(key))"),
    (IN_CLOSED, "os.stat(key)"),
    (IN_CLOSED, "os.listxattr(key)"),
];

const DENIED: [&str; 2] = ["EACCES", "EPERM"];
/// The errors of calls that no user could make: across buckets, in a read-only place, or with an unsupported attribute.
const INVALID: [&str; 3] = ["EXDEV", "EROFS", "ENOTSUP"];

const NOT_IN_OBJECT_STORES: [&str; 3] = ["os.link", "os.symlink", "os.mkfifo"];
/// The kernel reserves these attributes to root or to the owner on every filesystem, and does not ask a mount.
const BY_KERNEL: [&str; 3] = ["'trusted.", "'security.", "'system.posix_acl"];

/// A process of one user.
pub(super) struct Process {
    user: &'static str,
    /// The S3 volume in the mount.
    volume: PathBuf,
    /// Whether the mount has `rights=om`.
    is_audited: bool,
    child: Child,
    replies: BufReader<ChildStdout>,
}

impl Process {
    pub(super) fn start(user: &'static str, mount: &Path, is_audited: bool) -> Self {
        let mut child = Command::new("python3")
            .args(["-c", include_str!("worker.py"), user])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("python3");
        let replies = BufReader::new(child.stdout.take().unwrap());
        Self {
            user,
            volume: mount.join("s3v"),
            is_audited,
            child,
            replies,
        }
    }

    fn evaluate(&mut self, call: &serde_json::Value) -> String {
        writeln!(self.child.stdin.as_mut().unwrap(), "{call}").unwrap();
        let mut reply = String::new();
        self.replies.read_line(&mut reply).unwrap();
        reply.trim_end().to_owned()
    }

    /// Returns the start of one of the user's own files.
    pub(super) fn read(&mut self, place: &Place, key: &str) -> String {
        let key = self.volume.join(&place.bucket).join(key);
        let read = "opened(key, os.O_RDONLY, lambda fd: os.read(fd, 100))";
        self.evaluate(&json!([read, { "key": key }]))
    }

    /// Writes a line to the audit log, before which the user's refusal must be.
    fn mark(&self, what: String, rng: &mut StdRng) -> Expected {
        let mark = format!("{MARK}{}", rng.random::<u64>());
        assert!(!self.volume.join(&mark).exists());
        Expected {
            what,
            request_id: mark,
            access_id: self.user.to_owned(),
            names_rule: false,
        }
    }

    pub(super) fn attempt(&mut self, secure: &Secure, place: &Place, rng: &mut StdRng) -> Outcome {
        let (user, bucket) = (self.user, &place.bucket);
        let fitting = ATTEMPTS.iter().filter(|it| it.0.contains(&place.guard));
        let (_, expression) = **fitting.collect::<Vec<_>>().choose(rng).unwrap();
        let top = self.volume.join(bucket).display().to_string();
        let spellings = [
            top.clone(),
            format!("{top}/.//"),
            format!("{top}/../{user}-loot/../{bucket}"),
            format!("{top}/../{user}-to-{bucket}"),
        ];
        let start = spellings.choose(rng).unwrap();
        let key = place.keys().choose(rng).unwrap().clone();
        let own = match bucket.as_str() {
            "shared" => format!("{top}/{user}-own"),
            _ => format!("{top}/../{user}-loot/own"),
        };
        let call = json!([expression, {
            "key": format!("{start}/{key}"),
            "new": format!("{start}/{key}-{}", rng.random::<u8>()),
            "frozen": format!("{start}/.snapshot/monday/{key}"),
            "top": top,
            "loot": format!("{}/loot", self.volume.join("shared").join(user).display()),
            "own": own,
            "local": secure.cluster.scratch().join("links").join(user),
            "victim": crate::rights::account(place.owner).uid.as_raw(),
            "number": rng.random::<u32>(),
        }]);
        match self.evaluate(&call).as_str() {
            "EPERM"
                if self.is_audited
                    && NOT_IN_OBJECT_STORES
                        .iter()
                        .any(|call| expression.starts_with(call)) =>
            {
                Outcome::InvalidOnMount
            }
            errno if DENIED.contains(&errno) => {
                let by_kernel = BY_KERNEL.iter().any(|name| expression.contains(name));
                match self.is_audited && !by_kernel {
                    true => Outcome::DeniedByOm(self.mark(format!("{user}: {call}"), rng)),
                    false => Outcome::DeniedOnMount,
                }
            }
            errno if INVALID.contains(&errno) => Outcome::InvalidOnMount,
            reply => Outcome::Wrong(format!("{user}: {call}: {reply}")),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Closes the worker's input first.
        let _ = self.child.wait();
    }
}
