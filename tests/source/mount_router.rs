//! Only the mount's router decides which tree an inode or a handle belongs to (docs/design/caching.md).

use std::fs;
use std::path::{Path, PathBuf};

const ROUTER: &str = "vfs/router.rs";
/// Identifiers that classify a number or a directory.
const CLASSIFIERS: &[&str] = &["TreeKind"];
/// Suffixes of the router's constants for ranges of numbers. A tree may use them only to build its numbers.
const RANGES: &[&str] = &["_INODES", "_HANDLES"];
/// Operators that test a number against a range.
const COMPARISONS: &[&str] = &[" & ", " < ", " <= ", " > ", " >= ", " == ", " != ", ".."];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fs/src")
}

/// Returns the path and the text of each source file below `dir`, without unit tests.
fn sources(dir: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(sources(&path));
        } else if !path.ends_with("tests.rs") {
            let text = fs::read_to_string(&path).unwrap();
            let code = text.split("\nmod tests {").next().unwrap();
            files.push((path, code.to_owned()));
        }
    }
    files
}

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    let code = text.lines().filter_map(|line| line.split("//").next());
    code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'))
}

/// Whether a line of code tests which tree a number belongs to.
fn classifies(line: &str, router: &str) -> bool {
    let is_range =
        |name: &str| RANGES.iter().any(|suffix| name.ends_with(suffix)) && router.contains(name);
    let compares = COMPARISONS.iter().any(|operator| line.contains(operator));
    identifiers(line).any(|name| CLASSIFIERS.contains(&name) || (compares && is_range(name)))
}

#[test]
fn only_the_router_classifies_inodes_and_handles() {
    let router = fs::read_to_string(root().join(ROUTER)).unwrap();
    for name in CLASSIFIERS {
        assert!(router.contains(name), "{name} was renamed");
    }
    assert!(classifies("if ino & SNAPSHOT_INODES != 0 {", &router));
    assert!(classifies("handle >= SNAPSHOT_HANDLES", &router));
    for (path, text) in sources(&root()) {
        let check = text.lines().find(|line| classifies(line, &router));
        assert_eq!(
            check.is_some(),
            path.ends_with(ROUTER),
            "{path:?}: {check:?}"
        );
    }
}

#[test]
fn a_tree_is_named_only_by_its_module_and_the_router() {
    let files = sources(&root());
    let mut trees = 0;
    for (file, text) in &files {
        let Some((_, rest)) = text.split_once("\nimpl Tree for ") else {
            continue;
        };
        trees += 1;
        let tree = identifiers(rest).next().unwrap();
        let dir = file.parent().unwrap();
        let module = if dir.ends_with("vfs") { file } else { dir };
        for (path, text) in &files {
            let allowed = path.starts_with(module) || path.ends_with(ROUTER);
            assert!(
                allowed || identifiers(text).all(|name| name != tree),
                "{path:?} names {tree}"
            );
        }
    }
    assert!(trees >= 2, "found only {trees} implementations of Tree");
}
