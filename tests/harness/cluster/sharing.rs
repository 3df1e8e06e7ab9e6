//! A test's turn on a shared cluster.
//!
//! A test that injects no fault into the servers borrows a running cluster from the [pool](super::pool). It has the
//! cluster to itself until it ends, so the log and the growth of a counter belong to it. But the data of earlier tests
//! stays for the final fsck, so the test must give [unique](Cluster::unique) names to everything that it creates.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::{env, thread};

use serde::{Deserialize, Serialize};

use super::{Cluster, ClusterOptions, Running, SecondMount, cluster_dir};

/// The variable with the path of the pool's socket.
pub(super) const POOL_VARIABLE: &str = "OZONE_TEST_POOL";
/// The line with which a test returns a cluster in good order.
pub(super) const PASSED: &str = "passed";
const S3_VOLUME: &str = "s3v";

/// The first line that a test sends to the pool.
#[derive(Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub(super) struct Request {
    pub(super) test: String,
    pub(super) options: ClusterOptions,
}

/// The pool's reply: a running cluster, and the number for the names of the test.
#[derive(Serialize, Deserialize)]
pub(super) struct Grant {
    home: PathBuf,
    dir: PathBuf,
    running: Running,
    number: u32,
}

impl Grant {
    pub(super) fn new(cluster: &Cluster, number: u32) -> Self {
        Self {
            home: cluster.home.clone(),
            dir: cluster.dir.clone(),
            running: cluster.running.clone().expect("the cluster runs"),
            number,
        }
    }
}

/// The state of one test on a shared cluster.
pub(super) struct Turn {
    suffix: String,
    log_start: usize,
    /// The volumes and the buckets of S3 that earlier tests have left.
    earlier_names: Vec<String>,
    /// The pool regards the test as failed if this connection closes before [`PASSED`].
    pool: Option<UnixStream>,
}

impl Turn {
    pub(super) fn log_start(&self) -> usize {
        self.log_start
    }

    /// Returns the cluster to the pool, unless the test has failed.
    pub(super) fn end(self, stray_names: io::Result<Vec<String>>) {
        if thread::panicking() {
            return;
        }
        let stray_names = stray_names.expect("the shared mount works at the end of the test");
        assert!(
            stray_names.is_empty(),
            "{stray_names:?} may collide with other tests of the shared cluster: name them with Cluster::unique"
        );
        if let Some(mut pool) = self.pool {
            writeln!(pool, "{PASSED}").expect("the pool runs");
            // The pool replies once the next test can get this cluster, which therefore starts no further one.
            let _ = BufReader::new(pool).lines().next();
        }
    }
}

/// Returns the end of each unique name of the test with this number.
pub(super) fn suffix(number: u32) -> String {
    format!("-{number:04}")
}

impl Cluster {
    /// Borrows a cluster with the default options. See [`shared_with`](Self::shared_with).
    pub fn shared() -> Self {
        Self::shared_with(ClusterOptions::default())
    }

    /// Borrows a cluster that other tests with the same options use before and after this one. The volume `s3v` exists.
    /// The test must not stop the servers, damage their data, or change anything that applies to the whole cluster.
    ///
    /// Without a pool, as under `make one`, the test gets a new cluster with the same rules.
    pub fn shared_with(options: ClusterOptions) -> Self {
        assert!(
            options.dir.is_none() && options.environment.is_empty(),
            "a shared cluster has no directory or variables of one test: use Cluster::start"
        );
        let Some(socket) = env::var_os(POOL_VARIABLE) else {
            return Self::start_for_sharing(options).begin_turn(1, None);
        };
        let mut pool = UnixStream::connect(socket).expect("the pool runs");
        let test = ["NEXTEST_BINARY_ID", "NEXTEST_TEST_NAME"]
            .map(|name| env::var(name).unwrap_or_default());
        let request = Request {
            test: test.join(" "),
            options,
        };
        writeln!(pool, "{}", serde_json::json!(request)).expect("the pool runs");
        let mut reply = String::new();
        BufReader::new(&pool)
            .read_line(&mut reply)
            .expect("the pool runs");
        let grant: Grant =
            serde_json::from_str(&reply).expect("the pool starts a cluster: see its output");
        let cluster = Self {
            options: request.options,
            temp: cluster_dir("ozone-test-"),
            home: grant.home,
            dir: grant.dir,
            args: Vec::new(),
            running: Some(grant.running),
            child: None,
            turn: None,
        };
        cluster.begin_turn(grant.number, Some(pool))
    }

    /// Starts a cluster in the state that each test finds, regardless of the tests before it.
    pub(super) fn start_for_sharing(options: ClusterOptions) -> Self {
        let cluster = Self::start(options);
        // Tests reach the mount as other users.
        fs::set_permissions(&cluster.home, Permissions::from_mode(0o755))
            .expect("the cluster's directory");
        // The gateway would create the same volume for its first bucket.
        cluster.succeed(&["sh", "volume", "create", S3_VOLUME]);
        cluster.succeed(&["sh", "volume", "addacl", "-a", "world::rlc", S3_VOLUME]);
        cluster
    }

    fn begin_turn(mut self, number: u32, pool: Option<UnixStream>) -> Self {
        let log = fs::metadata(self.log_file()).expect("the cluster's log");
        self.turn = Some(Turn {
            suffix: suffix(number),
            log_start: log.len() as usize,
            earlier_names: self.names().expect("the shared mount"),
            pool,
        });
        self
    }

    /// Returns a name for a volume, a bucket of S3, a user or a key that no other test of this cluster has: `name` with
    /// a number if the cluster is shared, and otherwise `name` itself.
    pub fn unique(&self, name: &str) -> String {
        let suffix = self.turn.as_ref().map_or("", |turn| &turn.suffix);
        format!("{name}{suffix}")
    }

    /// Returns the [unique](Self::unique) name for `vol`, the usual volume of a test. It does not create the volume.
    pub fn volume(&self) -> String {
        self.unique("vol")
    }

    /// Returns the S3 secret of `user`, which `create` asks the OM for. The OM gives out a secret only once, so a shared
    /// cluster keeps it for its later tests.
    pub fn secret_of(&self, user: &str, create: impl FnOnce() -> String) -> String {
        if self.turn.is_none() {
            return create();
        }
        let file = self.home.join(format!("secret-of-{}", hex::encode(user)));
        if !file.exists() {
            fs::write(&file, create()).expect("the cluster's directory");
        }
        fs::read_to_string(file).expect("the cluster's directory")
    }

    /// Makes a further mount of a shared cluster end its session when it is dropped.
    pub fn adopt(&self, mut mount: SecondMount) -> SecondMount {
        mount.ends_its_session = self.turn.is_some();
        mount
    }

    pub(super) fn assert_unshared(&self) {
        assert!(
            self.turn.is_none(),
            "a test that stops or pauses servers needs a cluster of its own: use Cluster::start"
        );
    }

    /// Returns the volumes and the buckets of S3 that this test has created without a unique name.
    pub(super) fn stray_names(&self) -> io::Result<Vec<String>> {
        let Some(turn) = self.turn.as_ref().filter(|_| !thread::panicking()) else {
            return Ok(Vec::new());
        };
        let mut names = self.names()?;
        names.retain(|name| !name.contains(&turn.suffix) && !turn.earlier_names.contains(name));
        Ok(names)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let volumes = fs::read_dir(self.mountpoint())?;
        let entries = volumes.chain(fs::read_dir(self.mountpoint().join(S3_VOLUME))?);
        entries
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }
}
