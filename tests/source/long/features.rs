//! The long tests of [`crate::features`].

use std::process::Command;

use crate::features::{Features, differing};

/// The features that cargo chooses when it builds `selection`, tests included.
fn features(selection: &[&str]) -> Features {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix", "none"])
        .args(["--edges", "normal,dev", "--format", "{p}|{f}"])
        .args(selection)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo tree");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let mut found = Features::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let Some((package, features)) = line.split_once('|') else {
            continue;
        };
        // Crates of the workspace are followed by their directory, and have no features.
        if !package.contains("(/") {
            let sets = found.entry(package.to_owned()).or_default();
            // A package whose dependencies were listed before is marked with an asterisk.
            sets.insert(features.trim_end_matches(" (*)").to_owned());
        }
    }
    found
}

#[test]
fn each_crate_resolves_the_same_features_as_the_workspace() {
    let whole = features(&["--workspace"]);
    let mut found = Vec::new();
    for name in crate::layers::dependencies().keys() {
        let part = features(&["--package", name]);
        let lines = differing(&whole, &part);
        found.extend(lines.iter().map(|line| format!("{name}: {line}")));
    }
    assert!(
        found.is_empty(),
        "state these features in libs/workspace-hack/Cargo.toml:\n{}",
        found.join("\n")
    );
}
