//! Runs MinIO on the measured disk.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ozone_tests::ports::free_ports;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;

use crate::error::{Result, io_error};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const USER: &str = "bench";
const SECRET: &str = "bench-secret";

/// Returns the command of a server, without its drives.
pub(crate) fn server(binary: &Path, user: &str, secret: &str) -> Command {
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
pub(crate) struct Minio {
    servers: Vec<Child>,
    /// A client of the first server.
    pub(crate) s3: S3,
}

impl Minio {
    /// Starts `count` servers with one drive each. Several store two parity shards.
    pub(crate) fn start(binary: &Path, dir: &Path, count: usize) -> Result<Self> {
        fs::create_dir_all(dir).map_err(io_error("create", dir))?;
        let (ports, address) = (free_ports(count), |port: &u16| format!("127.0.0.1:{port}"));
        let s3 = S3 {
            endpoint: address(&ports[0]),
            id: USER.to_owned(),
            secret: SECRET.to_owned(),
        };
        let mut minio = Self {
            servers: Vec::new(),
            s3,
        };
        for port in &ports {
            let path = dir.join(format!("log{port}"));
            let log = File::create(&path).map_err(io_error("create", &path))?;
            let errors = log.try_clone().map_err(io_error("open", &path))?;
            let mut command = server(binary, USER, SECRET);
            command.args(["--address", &address(port)]);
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
            let child = command
                .stdin(Stdio::null())
                .stdout(log)
                .stderr(errors)
                .spawn();
            minio
                .servers
                .push(child.map_err(io_error("start", binary))?);
        }
        for port in ports {
            wait_for(START_TIMEOUT, || {
                match ozone_tests::http::get(port, "/minio/health/cluster")? {
                    (200, _) => Ok(()),
                    (status, _) => Err(format!("MinIO answers {status}")),
                }
            });
        }
        Ok(minio)
    }

    /// Kills all servers but the first `count`.
    pub(crate) fn keep_servers(&mut self, count: usize) {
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
