//! Embeds the git revision in the binary, and chooses its linker.

use std::path::Path;
use std::process::Command;

fn main() {
    // Git appends to this file at every commit and checkout.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists());
    println!(
        "cargo:rerun-if-changed={}",
        log.as_deref().unwrap_or("build.rs")
    );
    let revision = git(&["rev-parse", "HEAD"]).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo:rustc-env=OZONE_REVISION={revision}");
    // With mold, the binary would need the libgcc of GCC 12: findings/mold-imports-unused-symbols.sh.
    // Rust comes with lld for this target.
    if std::env::var("TARGET").is_ok_and(|it| it == "x86_64-unknown-linux-gnu") {
        println!("cargo:rustc-link-arg-bins=-fuse-ld=lld");
    }
}

/// Returns the output of git, or `None` outside a clone or if git is not installed.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let text = text.trim();
    (output.status.success() && !text.is_empty()).then(|| text.to_owned())
}
