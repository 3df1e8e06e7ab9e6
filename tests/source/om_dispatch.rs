//! Only the OM's registry and `om/src/ops/special.rs` switch on the type of a request (docs/design/metadata.md). Other code may
//! only construct requests.

use std::fs;
use std::path::{Path, PathBuf};

fn source_files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let expand = |path: PathBuf| {
        if path.is_dir() {
            source_files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(expand).collect()
}

/// Returns the lines that use a variant of the request body or of its type code in a pattern or a comparison.
/// Relies on rustfmt's layout. The registry passes because its macro names no variant literally.
fn switches(source: &str) -> Vec<&str> {
    let code = source.split("\nmod tests {").next().unwrap();
    let body = match code.split_once("om_request::Body as ") {
        Some((_, rest)) => rest.split(';').next().unwrap(),
        None if code.contains("om_request") || code.contains("OmRequest") => "Body",
        None => return Vec::new(),
    };
    let mut lines = Vec::new();
    for prefix in [&format!("{body}::"), "Type::"] {
        for (at, _) in code.match_indices(prefix) {
            let (before, after) = (&code[..at], &code[at + prefix.len()..]);
            let is_variant =
                !before.ends_with(char::is_alphanumeric) && after.starts_with(char::is_uppercase);
            if is_variant && is_inspected(before, after) {
                lines.extend(code[at..].lines().next());
            }
        }
    }
    lines
}

/// Whether the text around a variant's name makes it a pattern or an operand of a comparison.
fn is_inspected(before: &str, after: &str) -> bool {
    let statement = before.rsplit([';', '{', '}']).next().unwrap();
    if statement.contains("matches!(") || before.ends_with("== ") || before.ends_with("!= ") {
        return true;
    }
    let mut depth = 0;
    for (at, character) in after.char_indices() {
        match character {
            ';' | '{' | '}' if depth == 0 => return false,
            ',' if depth == 0 && after[at..].starts_with(",\n") => return false,
            '=' | '|' if depth == 0 => return true,
            '(' => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ => {}
        }
    }
    false
}

#[test]
fn only_the_registry_switches_on_the_request_type() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let files = ["om/src", "om/rules/src", "client/src"].map(|dir| source_files(&root.join(dir)));
    for file in files.concat() {
        let name = file.to_string_lossy();
        // The translation of a mount's messages has no access to the registry (docs/design/metadata.md).
        if name.contains("client/src/om/directories/")
            || name.ends_with("om/src/ops/special.rs")
            || name.ends_with("_test.rs")
            || name.ends_with("tests.rs")
        {
            continue;
        }
        let source = fs::read_to_string(&file).unwrap();
        let found = switches(&source);
        assert!(
            found.is_empty(),
            "{name} switches on the request type: declare a property in om/src/ops/operation: {found:#?}"
        );
    }
}

#[test]
fn patterns_are_detected_and_constructors_are_not() {
    let count = |code: &str| switches(&format!("use om_request::Body;\n{code}")).len();
    for switch in [
        "match body { Body::Open(r) if r.write => 1, _ => 0 }",
        "match pair { (Some(Body::Open(_)), _) => 1, _ => 0 }",
        "if let Body::Open(OpenRequest {\nwrite,\n..\n}) = body {}",
        "matches!(\nbody,\nBody::Open(_)\n);",
        "if kind == Type::Open {}",
    ] {
        assert_eq!(count(switch), 1, "{switch}");
    }
    assert_eq!(count("let r = own(Type::Open, Body::Open(r));"), 0);
    assert_eq!(count("match x {\n1 => Body::Open(r),\n_ => other,\n}"), 0);
}
