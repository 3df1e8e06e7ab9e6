//! Runs third-party S3 clients: boto3, the AWS CLI, s3cmd and rclone.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::{REGION, S3};

const INSTALL_HINT: &str =
    "the S3 tests need boto3, the AWS CLI, s3cmd and rclone: run scripts/setup.sh test";

impl S3 {
    /// Runs a script in `tests/s3`. Panics with its output if it fails.
    pub fn script(&self, name: &str) {
        self.script_with(name, &[]);
    }

    /// Like `script`, with arguments.
    pub fn script_with(&self, name: &str, arguments: &[&str]) {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("s3");
        let mut command = Command::new("python3");
        command.arg("-B").arg(dir.join(name)).args(arguments);
        command.envs(own_boto3().map(|path| ("PYTHONPATH", path)));
        self.run(&mut command);
    }

    /// Runs the AWS CLI and returns its stdout.
    pub fn aws(&self, arguments: &[&str]) -> String {
        self.run(self.aws_command().args(arguments))
    }

    /// Runs s3cmd and returns its stdout.
    pub fn s3cmd(&self, arguments: &[&str]) -> String {
        self.run(self.s3cmd_command().args(arguments))
    }

    /// Runs rclone with the gateway as the remote `s3:`, and returns its stdout.
    pub fn rclone(&self, arguments: &[&str]) -> String {
        self.run(self.rclone_command().args(arguments))
    }

    /// Builds an AWS CLI command for the gateway.
    pub fn aws_command(&self) -> Command {
        let mut command = Command::new("aws");
        command.args(["--endpoint-url", &format!("http://{}", self.endpoint)]);
        self.set_env(&mut command);
        command
    }

    /// Builds an s3cmd command for the gateway.
    pub fn s3cmd_command(&self) -> Command {
        let mut command = Command::new("s3cmd");
        command
            .args(["--config", "/dev/null", "--no-ssl", "--no-progress"])
            .arg(format!("--host={}", self.endpoint))
            .arg(format!("--host-bucket={}", self.endpoint))
            .arg(format!("--access_key={}", self.id))
            .arg(format!("--secret_key={}", self.secret));
        self.set_env(&mut command);
        command
    }

    /// Builds an rclone command with the gateway as the remote `s3:`.
    pub fn rclone_command(&self) -> Command {
        let mut command = Command::new("rclone");
        command
            .args(["--config", "/dev/null", "--retries", "1"])
            .env("RCLONE_CONFIG_S3_TYPE", "s3")
            .env("RCLONE_CONFIG_S3_PROVIDER", "Other")
            .env("RCLONE_CONFIG_S3_ENV_AUTH", "true")
            .env("RCLONE_CONFIG_S3_REGION", REGION)
            .env(
                "RCLONE_CONFIG_S3_ENDPOINT",
                format!("http://{}", self.endpoint),
            );
        self.set_env(&mut command);
        command
    }

    fn set_env(&self, command: &mut Command) {
        command
            .env("S3_ENDPOINT", format!("http://{}", self.endpoint))
            .env("AWS_ACCESS_KEY_ID", &self.id)
            .env("AWS_SECRET_ACCESS_KEY", &self.secret)
            .env("AWS_DEFAULT_REGION", REGION)
            .env("AWS_CONFIG_FILE", "/dev/null")
            .env("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")
            // rclone cannot load a custom CA bundle.
            .env_remove("AWS_CA_BUNDLE");
    }

    fn run(&self, command: &mut Command) -> String {
        self.set_env(command);
        let output = command
            .output()
            .unwrap_or_else(|error| panic!("{command:?}: {error}: {INSTALL_HINT}"));
        let printed = text(&output);
        let found = !printed.contains("No module named");
        assert!(found, "{printed}: {INSTALL_HINT}");
        assert!(output.status.success(), "{command:?}: {printed}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Returns the copy of boto3 that `scripts/setup.sh` installs if the host has no recent one.
fn own_boto3() -> Option<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
    let dir = cache.join("ozone-tools/boto3");
    dir.exists().then_some(dir)
}

/// Concatenates stdout and stderr.
pub(super) fn text(output: &Output) -> String {
    let parts = [&output.stdout, &output.stderr];
    parts
        .map(|part| String::from_utf8_lossy(part).into_owned())
        .concat()
}
