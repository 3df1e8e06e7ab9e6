//! Embeds the git revision in a release. Other builds have none, so that a commit recompiles nothing.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let is_release = std::env::var("PROFILE").is_ok_and(|it| it == "release");
    let revision = is_release.then(watch_revision).flatten();
    let revision = revision.as_deref().unwrap_or("unknown");
    println!("cargo:rustc-env=OZONE_REVISION={revision}");
}

/// Returns the revision, and makes cargo run this script again when it changes.
fn watch_revision() -> Option<String> {
    // Git appends to this file at every commit and checkout.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(&log).exists() {
        println!("cargo:rerun-if-changed={log}");
    }
    git(&["rev-parse", "HEAD"])
}

/// Returns the output of git, or `None` outside a clone or if git is not installed.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let text = text.trim();
    (output.status.success() && !text.is_empty()).then(|| text.to_owned())
}
