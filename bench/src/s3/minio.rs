//! Runs MinIO on the measured disk, with its default single-drive setup.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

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

/// A running server, killed on drop.
pub(crate) struct Minio {
    child: Child,
    pub(crate) s3: S3,
}

impl Minio {
    pub(crate) fn start(binary: &Path, dir: &Path) -> Result<Self> {
        let data = dir.join("disk");
        fs::create_dir_all(&data).map_err(io_error("create", &data))?;
        let log = dir.join("log");
        let log = File::create(&log).map_err(io_error("create", &log))?;
        // Best effort: another process may take the port before MinIO binds it.
        let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let address = free
            .map_err(io_error("find a port for", binary))?
            .to_string();
        let errors = log
            .try_clone()
            .map_err(io_error("open the log for", binary))?;
        let child = server(binary, USER, SECRET)
            .args(["--address", &address])
            .arg(&data)
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .map_err(io_error("start", binary))?;
        let s3 = S3 {
            endpoint: address,
            id: USER.to_owned(),
            secret: SECRET.to_owned(),
        };
        let minio = Self { child, s3 };
        let port = minio.s3.endpoint.rsplit(':').next();
        let port = port.and_then(|port| port.parse().ok()).unwrap_or(0);
        wait_for(START_TIMEOUT, || {
            match ozone_tests::http::get(port, "/minio/health/live") {
                Ok((200, _)) => Ok(()),
                other => Err(format!("MinIO is not responding: {other:?}")),
            }
        });
        Ok(minio)
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
