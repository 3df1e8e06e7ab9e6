//! The rights of docs/guide/permissions.md, on a cluster with security on.

pub(crate) mod acls;
pub(crate) mod checked_mount;
mod denials;
mod directories;
mod guards;
pub(crate) mod history;
pub(crate) mod kerberos;
pub(crate) mod listings;
mod named_keys;
mod people;
mod restores;
mod s3_users;
pub(crate) mod trash;
pub(crate) mod user_database;
mod user_mount;
mod users;

use std::collections::HashMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use nix::unistd::User;
use ozone_tests::cluster::{SecondMount, binary};
use ozone_tests::kdc::Kdc;
use ozone_tests::s3::{Request, Response, S3, endpoint};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

/// Accounts of every Debian system. The first two share their primary group.
pub(crate) const OWNER: &str = "sync";
pub(crate) const MEMBER: &str = "nobody";
pub(crate) const OTHER: &str = "games";
pub(crate) const ADMIN: &str = "root";

/// The way in which commands and mounts name their user.
pub(crate) enum Login {
    /// `HADOOP_USER_NAME`, with security off and ACLs on.
    Name,
    Certificate,
    Ticket(Kdc),
}

pub(crate) struct Secure {
    pub(crate) cluster: Cluster,
    /// The bytes that earlier tests have left in each audit log.
    audit_start: HashMap<PathBuf, usize>,
    login: Login,
}

impl Secure {
    pub(crate) fn start() -> Self {
        Self::start_with(ClusterOptions::with_fso_buckets(), Login::Certificate)
    }

    pub(crate) fn start_with(options: ClusterOptions, login: Login) -> Self {
        Self::new(Cluster::start, options, login)
    }

    /// Like `start`, on a shared cluster. The test must leave the groups, policies and state of the accounts alone.
    pub(crate) fn shared() -> Self {
        Self::shared_with(ClusterOptions::with_fso_buckets(), Login::Certificate)
    }

    fn shared_with(options: ClusterOptions, login: Login) -> Self {
        let mut secure = Self::new(Cluster::shared_with, options, login);
        // The OM writes its log in the background but in order, so the lines of earlier tests precede this mark.
        let mark = secure.cluster.unique("mark");
        let site = secure.cluster.site_file().display().to_string();
        secure
            .cluster
            .ozone(&["--conf", &site, "sh", "volume", "info", &mark]);
        secure.await_audit(&[&mark]);
        secure.audit_start = secure
            .audit_files()
            .map(|(path, bytes)| (path, bytes.len()))
            .collect();
        secure
    }

    fn new(cluster: fn(ClusterOptions) -> Cluster, options: ClusterOptions, login: Login) -> Self {
        let options = options
            .with("ozone.om.snapshot.rename.allowed=true")
            .with(match login {
                Login::Name => "ozone.acl.enabled=true",
                _ => "ozone.security.enabled=true",
            })
            .with("ozone.audit.dir={dir}/audit");
        let cluster = cluster(options);
        fs::set_permissions(cluster.scratch(), Permissions::from_mode(0o755)).unwrap();
        fs::write(cluster.scratch().join("input"), "new").unwrap();
        Self {
            cluster,
            audit_start: HashMap::new(),
            login,
        }
    }

    /// Returns the user's client file, which is issued at its first use.
    fn certificate(&self, user: &str) -> PathBuf {
        let file = self.cluster.scratch().join(format!("{user}.pem"));
        if !file.exists() {
            let mut issue = Command::new(binary());
            issue.args(["admin", "cert", "client", user]).arg(&file);
            let output = issue
                .env("OZONE_CONF_DIR", self.cluster.dir().join("conf"))
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        file
    }

    /// Builds a command with the user's login. `input` is a local file.
    pub(crate) fn command(&self, user: &str, line: &str) -> Command {
        let mut command = Command::new(binary());
        command
            .args(line.split(' '))
            .current_dir(self.cluster.scratch());
        command.env("OZONE_CONF_DIR", self.cluster.dir().join("conf"));
        const CLIENT_FILE: &str = "OZONE-SITE.XML_ozone.security.client.certificate.file";
        match &self.login {
            Login::Name => command.env("HADOOP_USER_NAME", user),
            Login::Ticket(kdc) => command.env(CLIENT_FILE, "").envs(kdc.environment(user)),
            Login::Certificate => command.env(CLIENT_FILE, self.certificate(user)),
        };
        command
    }

    pub(crate) fn ok(&self, user: &str, line: &str) -> String {
        let output = self.command(user, line).output().unwrap();
        assert!(output.status.success(), "{user}: {line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs these lines of `ozone sh` in one process.
    pub(crate) fn execute(&self, user: &str, lines: impl IntoIterator<Item = String>) {
        let mut command = self.command(user, "sh");
        command.args(lines.into_iter().map(|line| format!("--execute={line}")));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
    }

    /// Returns whether the command succeeds. Any failure must be a refusal.
    pub(crate) fn may(&self, user: &str, line: &str) -> bool {
        allowed(&self.command(user, line).output().unwrap(), line)
    }

    /// Like `may`, for a shell command in the trusted mount.
    pub(crate) fn may_in_mount(&self, user: &str, script: &str) -> bool {
        let mut command = script_as(user, &self.cluster.mountpoint(), script);
        allowed(&command.output().unwrap(), script)
    }

    /// Mounts the namespace with the user's login.
    pub(crate) fn mount(&self, user: &str) -> SecondMount {
        let dir = tempfile::tempdir().unwrap();
        let line = format!(
            "mount {} {}",
            self.cluster.om_address(),
            dir.path().display()
        );
        self.cluster
            .adopt(SecondMount::spawn(self.command(user, &line), dir))
    }

    pub(crate) fn s3(&self, user: &str) -> S3 {
        S3 {
            endpoint: endpoint(&self.cluster),
            id: user.to_owned(),
            secret: self.cluster.secret_of(user, || {
                value_of(&self.ok(user, "s3 getsecret"), "awsSecret")
            }),
        }
    }

    pub(crate) fn audit_dir(&self) -> PathBuf {
        self.cluster.dir().join("audit")
    }

    fn audit_files(&self) -> impl Iterator<Item = (PathBuf, Vec<u8>)> {
        let files = fs::read_dir(self.audit_dir()).unwrap().flatten();
        files.map(|file| (file.path(), fs::read(file.path()).unwrap()))
    }

    /// Returns the lines that this test has added to the audit logs.
    pub(crate) fn audit_log(&self) -> String {
        self.audit_files()
            .map(|(path, mut bytes)| {
                let start = self.audit_start.get(&path).copied().unwrap_or(0);
                String::from_utf8(bytes.split_off(start)).unwrap()
            })
            .collect()
    }

    /// Waits for a line of the audit log with all these words.
    pub(crate) fn await_audit(&self, words: &[&str]) {
        wait_for(Duration::from_secs(60), || {
            let text = self.audit_log();
            let found = text
                .lines()
                .any(|line| words.iter().all(|word| line.contains(word)));
            found
                .then_some(())
                .ok_or(format!("no line with {words:?} in {text}"))
        });
    }
}

pub(crate) fn account(user: &str) -> User {
    User::from_name(user).unwrap().expect("an account")
}

/// Builds a shell command that runs in `dir` with the user's uid.
pub(crate) fn script_as(user: &str, dir: &Path, script: &str) -> Command {
    let (account, mut command) = (account(user), Command::new("sh"));
    command
        .arg("-c")
        .arg(format!("cd {} && {script}", dir.display()));
    command
        .current_dir("/")
        .uid(account.uid.as_raw())
        .gid(account.gid.as_raw());
    command
}

/// Returns the value in the line `NAME=VALUE`.
pub(crate) fn value_of(printed: &str, name: &str) -> String {
    let mut pairs = printed.lines().filter_map(|line| line.split_once('='));
    let found = pairs.find(|pair| pair.0 == name);
    found.expect(printed).1.to_owned()
}

/// Parses `METHOD /PATH?QUERY|HEADER: VALUE|BODY`. Query, headers and body are optional.
pub(crate) fn request(text: &str) -> Request {
    let mut parts = text.split('|');
    let (method, target) = parts.next().unwrap().split_once(' ').unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let pair = |text: &str, separator| {
        let (name, value) = text.split_once(separator).unwrap_or((text, ""));
        (name.to_owned(), value.to_owned())
    };
    let (headers, body): (Vec<_>, Vec<_>) = parts.partition(|part| part.contains(": "));
    let mut methods = ["GET", "HEAD", "PUT", "POST", "DELETE"].into_iter();
    Request {
        method: methods.find(|known| *known == method).unwrap(),
        path: path.to_owned(),
        query: query
            .split_terminator('&')
            .map(|it| pair(it, "="))
            .collect(),
        headers: headers.into_iter().map(|it| pair(it, ": ")).collect(),
        body: body.concat().into_bytes(),
    }
}

pub(crate) trait Signed {
    /// Signs and sends a [`request`].
    fn signed(&self, text: &str) -> Response;
}

impl Signed for S3 {
    fn signed(&self, text: &str) -> Response {
        let mut request = request(text);
        self.sign(&mut request);
        self.send(&request)
    }
}

/// DeleteObjects reports its refusals with the status 200.
pub(crate) fn is_denied(response: &Response) -> bool {
    response.status == 403
        || (response.code() == "AccessDenied" && !response.text.contains("<Deleted>"))
}

pub(crate) fn allowed(output: &Output, what: &str) -> bool {
    let error = String::from_utf8_lossy(&output.stderr);
    let refusals = ["PERMISSION_DENIED", "Permission denied", "not permitted"];
    assert!(
        output.status.success() || refusals.iter().any(|words| error.contains(words)),
        "{what}: {error}"
    );
    output.status.success()
}

#[test]
fn a_mount_with_the_login_of_a_user_buffers_no_privileged_change_of_root() {
    let secure = Secure::shared();
    let vol = secure.cluster.volume();
    let bucket = secure.cluster.bucket(&vol, "bucket");
    std::os::unix::fs::chown(&bucket, Some(account(OWNER).uid.as_raw()), None).unwrap();
    fs::write(bucket.join("foreign"), "").unwrap();
    let mount = secure.mount(OWNER);
    let dir = mount.path().join(format!("{vol}/bucket"));
    for action in [
        "chown lp .",
        "chgrp lp foreign",
        "chmod 600 foreign",
        "mknod null c 1 3",
    ] {
        secure.cluster.await_delegation(&dir);
        let output = Command::new("sh")
            .args(["-c", action])
            .current_dir(&dir)
            .output();
        assert!(!allowed(&output.unwrap(), action), "{action}");
    }
}

#[test]
fn an_upload_has_the_rights_that_a_mount_has_just_given() {
    let secure = Secure::start_with(ClusterOptions::with_fso_buckets(), Login::Name);
    let dir = secure.cluster.bucket("s3v", "bucket").join("inbox");
    fs::create_dir(&dir).unwrap();
    let (s3, content) = (S3::of(&secure.cluster, OTHER), vec![7; 100_000]);
    assert_eq!(s3.call("PUT", "/bucket/inbox/key", b"").status, 403);
    secure.cluster.await_delegation(&dir);
    fs::File::open(&dir).unwrap().sync_all().unwrap();
    fs::set_permissions(&dir, Permissions::from_mode(0o777)).unwrap();
    assert_eq!(s3.call("PUT", "/bucket/inbox/key", &content).status, 200);
}
