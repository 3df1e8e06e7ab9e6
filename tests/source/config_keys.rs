//! The table of configuration keys has only keys that the code reads.

use std::fs;

use super::{product_sources, root};

/// Files here declare keys without reading them.
const TABLES: &str = "libs/config/src";
/// The only files under `TABLES` that read keys.
const READERS: [&str; 4] = [
    "libs/config/src/ha.rs",
    "libs/config/src/public.rs",
    "libs/config/src/topology.rs",
    "libs/config/src/trash.rs",
];
/// Holds the table of all keys.
const KEYS: &str = "libs/config/src/keys.rs";

struct Row<'a> {
    name: &'a str,
    /// The key to use if this key is unset. Only directory keys have a fallback.
    fallback: Option<&'a str>,
}

impl<'a> Row<'a> {
    /// Parses a constructor call after `KeySpec::`. Its first string literals are the name and, for directories, the
    /// fallback.
    fn parse(row: &'a str) -> Self {
        let mut texts = row.split('"').skip(1).step_by(2);
        Self {
            name: texts.next().expect("a name"),
            fallback: texts.next().filter(|_| row.starts_with("dirs(")),
        }
    }
}

/// Parses the table from source, because this package depends on no workspace crate.
fn table(text: &str) -> Vec<Row<'_>> {
    let (_, table) = text
        .split_once("pub const KEYS: &[KeySpec] = &[")
        .expect("the table of keys");
    let (table, _) = table.split_once("\n];").expect("the end of the table");
    table.split("KeySpec::").skip(1).map(Row::parse).collect()
}

#[test]
fn the_code_reads_every_registered_key() {
    let text = fs::read_to_string(root().join(KEYS)).unwrap();
    let table = table(&text);
    assert!(!table.is_empty(), "no key in {KEYS}");
    let sources = product_sources(&|path| !path.starts_with(TABLES) || READERS.contains(&path));
    let is_fallback = |name| table.iter().any(|row| row.fallback == Some(name));
    for row in &table {
        let read = is_fallback(row.name) || sources.contains(&format!("\"{}\"", row.name));
        assert!(read, "no code reads {}: move it to ignored.rs", row.name);
    }
}
