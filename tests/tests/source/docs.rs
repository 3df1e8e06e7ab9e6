//! The documents name only files that exist.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::corrupt::find;

use super::root;

fn documents() -> Vec<PathBuf> {
    let mut documents = find(&root().join("docs"), &|path| {
        path.extension().is_some_and(|e| e == "md")
    });
    documents
        .extend(["README.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(|name| root().join(name)));
    documents
}

/// Returns the source paths (`om/src/lib.rs`) and relative links of `text` that lead nowhere. `dir` holds the document.
fn missing<'a>(text: &'a str, dir: &Path) -> Vec<&'a str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-<*{".contains(c));
    let paths = words.map(|word| word.trim_end_matches('.')).filter(|word| {
        let top = word.split_once('/').map_or("", |(top, _)| top);
        let in_tree = !["", ".", "..", "target", "dist", ".cargo"].contains(&top)
            && root().join(top).is_dir();
        let is_path = word.ends_with('/') || word.contains('.');
        in_tree && is_path && !word.contains(['<', '*', '{']) && !root().join(word).exists()
    });
    let links = text
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split([')', '#']).next());
    paths
        .chain(links.filter(|link| !link.contains("://") && !dir.join(link).exists()))
        .collect()
}

#[test]
fn every_path_and_link_in_the_documents_exists() {
    let mut broken = Vec::new();
    for document in documents() {
        let text = fs::read_to_string(&document).unwrap();
        let paths = missing(&text, document.parent().unwrap());
        broken.extend(
            paths
                .iter()
                .map(|path| format!("{}: {path}", document.display())),
        );
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn a_missing_file_and_a_broken_link_are_found() {
    let text = "`om/src/lib.rs`, `om/src/gone.rs`, `om/src/ops/<verb>.rs`, [a](README.md#top), [b](gone.md).";
    assert_eq!(missing(text, root()), ["om/src/gone.rs", "gone.md"]);
}
