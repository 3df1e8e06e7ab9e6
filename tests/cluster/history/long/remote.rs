//! The interfaces without a mount: S3 and `ozone fs`.

use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ozone_tests::cluster::binary;
use ozone_tests::s3::{Request, Response, S3};
use ozone_tests::wait::wait_for;

use crate::check::Via;
use crate::check::model::{Outcome, Run};
use crate::long::TIMEOUT;

pub(crate) const BUCKET: &str = "history";

/// Paths are relative to the bucket. Errors are the outcomes to record.
#[derive(Clone)]
pub(crate) struct Remote {
    pub(crate) s3: S3,
    pub(crate) site_file: PathBuf,
    pub(crate) bucket: &'static str,
}

impl Remote {
    /// Gets a secret, and waits for the gateway at `endpoint`.
    pub(crate) fn connect(endpoint: String, site_file: PathBuf) -> Self {
        let mut command = ozone(&site_file);
        let output = command
            .args(["s3", "getsecret", "-u", "root"])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let secret = text
            .lines()
            .find_map(|line| line.strip_prefix("awsSecret="));
        wait_for(TIMEOUT, || {
            TcpStream::connect(&endpoint).map_err(|error| format!("gateway: {error}"))
        });
        let s3 = S3 {
            endpoint,
            id: "root".to_owned(),
            secret: secret.unwrap_or_else(|| panic!("{output:?}")).to_owned(),
        };
        Self {
            s3,
            site_file,
            bucket: BUCKET,
        }
    }

    /// `path` may have a query, which is not escaped.
    pub(crate) fn request(
        &self,
        method: &'static str,
        path: &str,
        header: Option<(&str, &str)>,
        body: &[u8],
    ) -> Result<Response, Outcome> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = query.split('&').filter_map(|pair| pair.split_once('='));
        let mut request = Request {
            method,
            path: format!("/{}/{path}", self.bucket),
            query: query
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            headers: Vec::from_iter(
                header.map(|(name, value)| (name.to_owned(), value.to_owned())),
            ),
            body: body.to_vec(),
        };
        self.s3.sign(&mut request);
        let response = self
            .s3
            .try_send(&request)
            .map_err(|_| Outcome::Failed("no response".to_owned()))?;
        let length = response.header("content-length");
        let whole = length.is_none_or(|length| length.parse() == Ok(response.body.len()));
        match response.status {
            200 | 204 if whole || method == "HEAD" => Ok(response),
            404 => Err(Outcome::Missing),
            412 if header == Some(("if-none-match", "*")) => Err(Outcome::Exists),
            412 => Err(Outcome::Refused),
            status => Err(Outcome::Failed(format!(
                "HTTP {status} {}",
                response.code()
            ))),
        }
    }

    /// Runs `ozone fs`, and returns its output.
    pub(crate) fn shell(
        &self,
        command: &str,
        paths: &[&str],
        input: &[u8],
    ) -> Result<Vec<u8>, Outcome> {
        let mut child = ozone(&self.site_file)
            .arg("fs")
            .args(command.split(' '))
            .args(
                paths
                    .iter()
                    .map(|path| format!("/s3v/{}/{path}", self.bucket)),
            )
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // A command that is refused does not read its input.
        let _ = child.stdin.take().unwrap().write_all(input);
        let output = child.wait_with_output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        match error.trim().rsplit(": ").next().unwrap_or_default() {
            _ if output.status.success() => Ok(output.stdout),
            "No such file or directory" => Err(Outcome::Missing),
            "File exists" => Err(Outcome::Exists),
            _ if error.contains("quota of") => Err(Outcome::Failed("EDQUOT".to_owned())),
            reason => Err(Outcome::Failed(reason.replace(char::is_numeric, ""))),
        }
    }

    pub(crate) fn read(&self, via: Via, path: &str) -> Result<Vec<u8>, Outcome> {
        match via {
            Via::S3 => Ok(self.request("GET", path, None, &[])?.body),
            _ => self.shell("-cat", &[path], &[]),
        }
    }
}

/// The `ozone` command with a site file.
pub(crate) fn ozone(site_file: &Path) -> Command {
    let mut command = Command::new(binary());
    command.arg("--conf").arg(site_file);
    command
}

/// The outcome of a change.
pub(crate) fn changed<T>(result: Result<T, Outcome>) -> Outcome {
    result.err().unwrap_or(Outcome::Done)
}

pub(crate) fn runs_of(bytes: &[u8]) -> Vec<Run> {
    bytes
        .chunk_by(u8::eq)
        .map(|run| (run[0], run.len()))
        .collect()
}
