//! Runs MinIO, as a store of mirrors and as a peer in benchmarks.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::cluster::cluster_dir;
use crate::credentials::self_signed;
use crate::ports::free_ports;
use crate::s3::S3;
use crate::wait::wait_for;

const START_TIMEOUT: Duration = Duration::from_secs(120);
const USER: &str = "tester";
const SECRET: &str = "tester-secret";

/// Returns the command of a server, without its drives.
pub fn server(binary: &Path, user: &str, secret: &str) -> Command {
    let mut command = Command::new(binary);
    command
        .args(["server", "--quiet"])
        .env("MINIO_ROOT_USER", user)
        .env("MINIO_ROOT_PASSWORD", secret)
        .env("MINIO_BROWSER", "off")
        .env("MINIO_UPDATE", "off");
    command
}

/// Running servers, killed on drop.
pub struct Minio {
    servers: Vec<Child>,
    /// A client of the first server. It has no TLS.
    pub s3: S3,
    certificate: Option<PathBuf>,
    own_dir: Option<TempDir>,
}

impl Minio {
    /// Starts one server with the bucket `backup`.
    pub fn start() -> Self {
        Self::with_bucket(cluster_dir("minio"))
    }

    /// Like [`start`](Self::start), with HTTPS and a self-signed certificate.
    pub fn start_with_tls() -> Self {
        let dir = cluster_dir("minio");
        let [_, key] = self_signed(dir.path(), "public");
        fs::rename(key, dir.path().join("private.key")).unwrap();
        Self::with_bucket(dir)
    }

    fn with_bucket(dir: TempDir) -> Self {
        let mut minio = Self::start_in(Path::new("minio"), dir.path(), 1);
        minio.own_dir = Some(dir);
        let user = format!("{USER}:{SECRET}");
        let args = ["-XPUT", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", &user];
        minio.await_success(&format!("{}/backup", minio.s3.endpoint), &args);
        minio
    }

    /// Starts `count` servers with one drive each. Several store two parity shards.
    pub fn start_in(binary: &Path, dir: &Path, count: usize) -> Self {
        fs::create_dir_all(dir).unwrap();
        let (ports, address) = (free_ports(count), |port: &u16| format!("127.0.0.1:{port}"));
        let mut minio = Self {
            servers: Vec::new(),
            s3: S3 {
                endpoint: address(&ports[0]),
                id: USER.to_owned(),
                secret: SECRET.to_owned(),
            },
            certificate: Some(dir.join("public.crt")).filter(|file| file.exists()),
            own_dir: None,
        };
        for port in &ports {
            let log = File::create(dir.join(format!("log{port}"))).unwrap();
            let mut command = server(binary, USER, SECRET);
            command
                .args(["--address", &address(port), "--certs-dir"])
                .arg(dir);
            if count == 1 {
                command.arg(dir.join("disk"));
            } else {
                let drive =
                    |port: &u16| format!("http://{}{}/disk{port}", address(port), dir.display());
                // The first setting accepts drives on the root filesystem, the second loopback addresses in a container.
                command
                    .env("MINIO_CI_CD", "1")
                    .env("_MINIO_SERVER_LOCAL", address(port))
                    .env("MINIO_STORAGE_CLASS_STANDARD", "EC:2")
                    .args(ports.iter().map(drive));
            }
            command
                .stdin(Stdio::null())
                .stdout(log.try_clone().unwrap())
                .stderr(log);
            minio
                .servers
                .push(command.spawn().expect("minio: run make long-tools"));
        }
        for port in &ports {
            minio.await_success(&format!("{}/minio/health/cluster", address(port)), &[]);
        }
        minio
    }

    fn url(&self, rest: &str) -> String {
        match self.certificate {
            Some(_) => format!("https://{rest}"),
            None => format!("http://{rest}"),
        }
    }

    fn await_success(&self, address_and_path: &str, args: &[&str]) {
        let mut curl = Command::new("curl");
        curl.args(["-fsSk", "--noproxy", "*", &self.url(address_and_path)])
            .args(args);
        wait_for(START_TIMEOUT, || {
            let output = curl.output().expect("curl: run scripts/setup.sh test");
            output
                .status
                .success()
                .then_some(())
                .ok_or(format!("MinIO: {output:?}"))
        });
    }

    /// Returns the environment in which `ozone mirror` reaches the first server.
    pub fn env(&self) -> Vec<(&'static str, String)> {
        let mut env = vec![
            ("AWS_ENDPOINT_URL", self.url(&self.s3.endpoint)),
            ("AWS_ACCESS_KEY_ID", self.s3.id.clone()),
            ("AWS_SECRET_ACCESS_KEY", self.s3.secret.clone()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
        ];
        env.extend(
            self.certificate
                .iter()
                .map(|file| ("AWS_CA_BUNDLE", file.display().to_string())),
        );
        env
    }

    /// Kills all servers but the first `count`.
    pub fn keep_servers(&mut self, count: usize) {
        for mut child in self.servers.drain(count..) {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.keep_servers(0);
    }
}
