//! Dependencies point down, as docs/design/architecture.md draws them, and three libraries have one owner each.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::Value;

const FOUNDATIONS: &[&str] = &[
    "proto",
    "common",
    "kv",
    "rpc",
    "raft",
    "security",
    "om-schema",
    "model",
    "blockio",
    "hadoop",
    "backup",
    "placement",
];
/// The crates that know nothing of the protocol, lowest first. A crate that may use `common` may use all of them.
const BASICS: &[&str] = &[
    "common",
    "config",
    "disk",
    "telemetry",
    "admission",
    "http",
    "gateway",
];
/// These serve only the build, so every crate may name them.
const BUILD: &[&str] = &["workspace-hack", "macros"];
const ANYTHING: &[&str] = &["ozone", "tests-wire", "simulation"];

/// Crates of this workspace that `name` may depend on; `None` when any.
fn allowed(name: &str) -> Option<&'static [&'static str]> {
    if let Some(rank) = BASICS.iter().position(|it| *it == name) {
        return Some(&BASICS[..rank]);
    }
    match name {
        "workspace-hack" | "macros" | "allocator" | "cipher" | "s3-client" => Some(&[]),
        "lease-model" => Some(&["model"]),
        "proto" => Some(&["cipher"]),
        "om-schema" => Some(&["proto", "common", "kv"]),
        "model" => Some(&["proto"]),
        "placement" => Some(&["proto", "common", "model"]),
        "blockio" => Some(&["proto", "common", "rpc", "model"]),
        "hadoop" => Some(&["proto", "common", "rpc"]),
        "kv" => Some(&["common"]),
        "rpc" => Some(&["proto", "common"]),
        "raft" => Some(&["proto", "common", "rpc"]),
        "backup" => Some(&["proto", "common", "kv", "raft", "s3-client"]),
        "security" => Some(&["proto", "common", "rpc"]),
        "om-rules" | "scm" | "datanode" => Some(FOUNDATIONS),
        "om" => Some(&[
            "om-rules",
            "proto",
            "common",
            "kv",
            "rpc",
            "raft",
            "security",
            "om-schema",
            "model",
            "blockio",
            "hadoop",
            "backup",
        ]),
        "client" => Some(&["proto", "common", "rpc", "security", "model", "blockio"]),
        "fs" | "shell" | "s3" | "httpfs" | "csi" => Some(&["client", "common"]),
        "mirror" => Some(&["client", "common", "s3-client"]),
        // Reads the rows of the OM, but none of its code.
        "recon" => Some(&[
            "client",
            "proto",
            "common",
            "kv",
            "rpc",
            "security",
            "om-schema",
            "model",
            "placement",
        ]),
        // Needs only the administrator's client of SCM.
        "fsck" => Some(&["client", "proto", "common", "model", "scm"]),
        // The end-to-end tests are slow to compile, so changes to other crates must not rebuild them.
        "tests" => Some(&[]),
        // Measures the binary from outside, as the tests do, and the Raft log by itself.
        "bench" => Some(&["tests", "client", "raft", "common"]),
        _ if ANYTHING.contains(&name) => None,
        _ => panic!("crate {name} has no layer: give it one here"),
    }
}

/// Returns the only crates that may depend on a wrapped library.
fn owners(library: &str) -> Option<&'static [&'static str]> {
    match library {
        "rocksdb" => Some(&["kv"]),
        "openraft" => Some(&["raft"]),
        // The benchmark's baseline is also a FUSE filesystem.
        "fuser" => Some(&["fs", "bench"]),
        _ => None,
    }
}

/// Package → the dependencies that its Cargo.toml names, of any kind.
pub(crate) fn dependencies() -> BTreeMap<String, Vec<String>> {
    let output = Command::new(env!("CARGO"))
        .args([
            "metadata",
            "--no-deps",
            "--offline",
            "--format-version",
            "1",
        ])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo metadata");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let names = |list: &Value| -> Vec<String> {
        let list = list.as_array().expect("a list");
        let name = |item: &Value| item["name"].as_str().expect("a name").to_owned();
        list.iter().map(name).collect()
    };
    let packages = metadata["packages"].as_array().expect("packages");
    let entry = |package: &Value| {
        let name = package["name"].as_str().expect("a name");
        (name.to_owned(), names(&package["dependencies"]))
    };
    packages.iter().map(entry).collect()
}

fn short(name: &str) -> &str {
    name.strip_prefix("ozone-").unwrap_or(name)
}

/// Returns the dependencies in `uses` that break the rules.
fn violations(crate_name: &str, uses: &[String], ours: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    for used in uses.iter().filter(|used| !BUILD.contains(&short(used))) {
        if used.starts_with("ozone") && ours.iter().any(|name| name == short(used)) {
            let allowed = allowed(crate_name);
            let is_basic = BASICS.contains(&short(used)) && !BASICS.contains(&crate_name);
            let layer = if is_basic { "common" } else { short(used) };
            if allowed.is_some_and(|allowed| !allowed.contains(&layer)) {
                found.push(format!("{crate_name} may not depend on {}", short(used)));
            }
        } else if owners(used).is_some_and(|owners| !owners.contains(&crate_name)) {
            found.push(format!("{crate_name} may not name {used}"));
        }
    }
    found
}

#[test]
fn no_crate_depends_past_its_layer() {
    let all = dependencies();
    let all: BTreeMap<_, _> = all.iter().map(|(name, uses)| (short(name), uses)).collect();
    let ours: Vec<_> = all.keys().map(|name| (*name).to_owned()).collect();
    for name in FOUNDATIONS.iter().chain(ANYTHING) {
        assert!(all.contains_key(*name), "{name} is not in the workspace");
    }
    let found: Vec<_> = all
        .iter()
        .flat_map(|(name, uses)| violations(name, uses, &ours))
        .collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn a_dependency_past_its_layer_is_found() {
    let ours = ["om", "scm", "client", "proto", "kv", "raft", "http"].map(str::to_owned);
    let found = |name: &str, used: &str| violations(name, &[used.to_owned()], &ours).len();
    assert_eq!(found("om", "ozone-scm"), 1);
    assert_eq!(found("fs", "ozone-proto"), 1);
    assert_eq!(found("client", "ozone-kv"), 1);
    assert_eq!(found("kv", "ozone-raft"), 1);
    assert_eq!(found("blockio", "ozone-client"), 1);
    assert_eq!(found("model", "ozone-kv"), 1);
    assert_eq!(found("raft", "ozone-kv"), 1);
    assert_eq!(found("om", "rocksdb"), 1);
    assert_eq!(found("config", "ozone-http"), 1);
    assert_eq!(found("config", "http"), 0);
    assert_eq!(found("om", "ozone-kv"), 0);
    assert_eq!(found("kv", "rocksdb"), 0);
    assert_eq!(found("tests", "ozone-om"), 1);
    assert_eq!(found("tests-wire", "ozone-om"), 0);
}
