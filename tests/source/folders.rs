//! A top folder of a crate imports only from the folders below it, also in its tests.
//!
//! The crate root is above all folders, so its re-exports cannot hide the origin of an item.

use std::fs;
use std::path::Path;

use ozone_tests::corrupt::find;

use crate::root;

/// Each crate with its top modules, the highest first.
const ORDERS: &[(&str, &[&str])] = &[
    ("om", OM),
    ("om/rules", OM_RULES),
    ("scm", SCM),
    ("fs", FS),
    ("cli/shell", SHELL),
    ("services/s3", S3),
    ("services/httpfs", HTTPFS),
    ("datanode", DATANODE),
];

const SHELL: &[&str] = &[
    "debug",
    "repair",
    "history",
    "freon",
    "fs",
    "s3",
    "sh",
    "undelete",
    "content",
    "shell",
    "mount_path",
    "args",
    "output",
    "error",
];

const DATANODE: &[&str] = &[
    "server",
    "service",
    "heartbeat",
    "ops",
    "workers",
    "join",
    "replication",
    "pipeline",
    "peer",
    "storage",
    "container",
    "volume",
    "rows",
    "options",
    "identity",
    "tokens",
    "trigger",
    "unit",
    "chunk",
    "storage_dirs",
    "error",
];

const S3: &[&str] = &[
    "server",
    "sts",
    "form",
    "cors",
    "subresource",
    "multipart",
    "bucket",
    "object",
    "gateway",
    "auth",
    "body",
    "http",
    "error",
];

const HTTPFS: &[&str] = &["server", "ops", "call", "auth", "reply", "query", "error"];

const OM: &[&str] = &[
    "server", "workers", "request", "ops", "leader", "replica", "access", "state", "store",
    "error", "tables",
];

const OM_RULES: &[&str] = &["access", "state", "store", "error", "tables"];

const SCM: &[&str] = &[
    "server",
    "setup",
    "client",
    "service",
    "admin",
    "heartbeat",
    "balancer",
    "coordinator",
    "block",
    "survey",
    "deleted_blocks",
    "replication",
    "safemode",
    "epoch",
    "authority",
    "cluster",
    "work",
    "log",
    "config",
    "error",
    "state",
    "container",
    "pipeline",
    "placement",
    "node",
    "lock",
    "testing",
];

const FS: &[&str] = &[
    "tests",
    "mount",
    "fuse",
    "profile",
    "vfs",
    "assembly",
    "coherence",
    "locks",
    "data",
    "write_back",
    "kernel",
    "session",
    "write_back_queue",
    "cache",
    "disk_cache",
    "host",
    "settings",
    "ledger",
    "errno",
    "wire",
    "counts",
];

/// Returns the length of the comment, string or character literal at the start of `text`.
fn skipped(text: &str) -> Option<usize> {
    let until = |from: usize, end: &str| {
        let found = text[from..].find(end);
        found.map_or(text.len(), |at| from + at + end.len())
    };
    if let Some(raw) = ["r", "br", "cr"]
        .iter()
        .find_map(|it| text.strip_prefix(it))
        && let Some(content) = raw.trim_start_matches('#').strip_prefix('"')
    {
        let hashes = &raw[..raw.len() - content.len() - 1];
        return Some(until(text.len() - content.len(), &format!("\"{hashes}")));
    }
    match text.as_bytes() {
        [b'/', b'/', ..] => Some(until(2, "\n")),
        [b'/', b'*', ..] => Some(until(2, "*/")),
        [b'\'', b'\\', ..] => Some(until(3, "'")),
        [b'\'', _, b'\'', ..] => Some(3),
        [b'"', rest @ ..] => {
            let mut at = 0;
            while rest[at] != b'"' {
                at += if rest[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 2)
        }
        _ => None,
    }
}

/// Splits code into words, `::` and single punctuation marks.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        if let Some(length) = skipped(text) {
            text = &text[length..];
            continue;
        }
        let length = match text.find(|c: char| !c.is_alphanumeric() && c != '_') {
            Some(0) if text.starts_with("::") => 2,
            Some(0) => first.len_utf8(),
            end => end.unwrap_or(text.len()),
        };
        if !first.is_whitespace() {
            tokens.push(&text[..length]);
        }
        text = &text[length..];
    }
    tokens
}

/// Collects the names in the crate root that a path or use tree reaches from a module `depth` levels below the root.
fn follow<'a>(path: &[&'a str], depth: usize, names: &mut Vec<&'a str>) {
    match path {
        ["crate", "::", rest @ ..] => follow(rest, 0, names),
        ["super", "::", rest @ ..] => follow(rest, depth.saturating_sub(1), names),
        ["self", "::", rest @ ..] => follow(rest, depth, names),
        ["crate", "as", ..] => names.push("self"),
        ["super", "as", ..] if depth == 1 => names.push("self"),
        ["{", ..] => {
            let mut braces = 0;
            for (at, &token) in path.iter().enumerate() {
                braces += i32::from(token == "{") - i32::from(token == "}");
                match (braces, token) {
                    (0, _) => break,
                    (1, "{" | ",") => follow(&path[at + 1..], depth, names),
                    _ => {}
                }
            }
        }
        [name, ..] if depth == 0 && *name != "}" => names.push(name),
        _ => {}
    }
}

/// Returns the names in the crate root that the file of a module `depth` levels below the root uses.
fn root_names(source: &str, depth: usize) -> Vec<&str> {
    let tokens = tokens(source);
    let mut names = Vec::new();
    // Whether each open brace belongs to an inline module.
    let mut braces = Vec::new();
    for (at, &token) in tokens.iter().enumerate() {
        match token {
            "{" => braces.push(matches!(tokens[..at], [.., "mod", _])),
            "}" => {
                braces.pop().expect("balanced braces");
            }
            "crate" | "super" | "self" if !tokens[..at].ends_with(&["::"]) => {
                let inline = braces.iter().filter(|is_module| **is_module).count();
                follow(&tokens[at..], depth + inline, &mut names);
            }
            _ => {}
        }
    }
    names
}

/// Describes each upward import of a file. `file` is relative to `src/`.
fn violations(order: &[&str], file: &str, source: &str) -> Vec<String> {
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
    let module: Vec<_> = module.split('/').collect();
    let Some(rank) = order.iter().position(|top| *top == module[0]) else {
        return vec![format!("{file} is in no listed folder")];
    };
    root_names(source, module.len())
        .into_iter()
        .filter(|name| !order[rank..].contains(name))
        .map(|name| format!("{file} uses crate::{name}"))
        .collect()
}

#[test]
fn folders_import_only_from_the_folders_below() {
    for (name, order) in ORDERS {
        let src = root().join(name).join("src");
        let is_module = |path: &Path| {
            path.extension().is_some_and(|it| it == "rs") && path != src.join("lib.rs")
        };
        let files = find(&src, &is_module);
        assert!(!files.is_empty(), "{name} has no modules");
        let mut found = Vec::new();
        for path in files {
            let file = path.strip_prefix(&src).unwrap().to_str().unwrap();
            found.extend(violations(order, file, &fs::read_to_string(&path).unwrap()));
        }
        assert!(
            found.is_empty(),
            "{name}/src has the order {order:?}: {found:#?}"
        );
    }
}

const EXAMPLE: &[&str] = &["high", "middle", "low"];

#[test]
fn upward_imports_are_found_in_every_form() {
    for (file, source, name) in [
        ("low.rs", "use crate::high::Item;", "high"),
        ("low.rs", "use crate::{low::{a, b}, high::{c, d},};", "high"),
        ("low.rs", "fn f<'a>(x: &'a u8) { crate::high::f() }", "high"),
        (
            "low.rs",
            "macro_rules! m { () => { $crate::high } }",
            "high",
        ),
        ("low.rs", r#"f('"', "\"//", r"\", crate::high::X)"#, "high"),
        ("low/mod.rs", "pub use super::middle;", "middle"),
        ("low/a.rs", "use self::super::super::high;", "high"),
        ("low/a.rs", "use super::{b, super::high};", "high"),
        ("low.rs", "mod tests { use super::super::high; }", "high"),
        ("low.rs", "mod a { fn f() {} } use super::high;", "high"),
        ("high.rs", "use crate::ReExported;", "ReExported"),
        ("low.rs", "use super::*;", "*"),
        ("low.rs", "use crate as root;", "self"),
    ] {
        let expected = format!("{file} uses crate::{name}");
        assert_eq!(violations(EXAMPLE, file, source), [expected], "{source}");
    }
    assert_eq!(violations(EXAMPLE, "new/mod.rs", "").len(), 1);
}

#[test]
fn downward_imports_comments_and_strings_pass() {
    for source in [
        "use crate::{low::{high, a}, middle::high};",
        "pub(crate) mod tests { use super::*; pub(super) fn f(&self) {} }",
        "/// [`crate::high`]\n/* crate::high */ const A: &str = \"crate::high\";",
    ] {
        let found = violations(EXAMPLE, "middle/mod.rs", source);
        assert!(found.is_empty(), "{source}: {found:?}");
    }
}
