//! The documents name only files and headings that exist, and the manual is complete.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::corrupt::find;

use super::{product_sources, root};

/// Returns the pages of the manual.
fn pages() -> Vec<PathBuf> {
    find(&root().join("docs"), &|path| {
        path.extension().is_some_and(|e| e == "md")
    })
}

fn documents() -> Vec<PathBuf> {
    let mut documents = pages();
    documents
        .extend(["README.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(|name| root().join(name)));
    documents
}

/// Returns the targets of the relative links of `text`.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
        .filter(|link| !link.contains("://"))
}

/// Splits a link into its file and its anchor. Either may be empty.
fn split_link(link: &str) -> (&str, &str) {
    link.split_once('#').unwrap_or((link, ""))
}

/// Returns whether mdBook gives this anchor to a heading of `text`.
fn has_anchor(text: &str, anchor: &str) -> bool {
    let outside_code = text.split("\n```").step_by(2).flat_map(str::lines);
    outside_code
        .filter(|line| line.starts_with('#'))
        .any(|line| {
            let mut title = line.trim_start_matches('#').trim().to_lowercase();
            title.retain(|c| c.is_alphanumeric() || " -_".contains(c));
            title.replace(' ', "-") == anchor
        })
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
    let exists = |link: &str| match split_link(link) {
        (file, "") => dir.join(file).exists(),
        ("", anchor) => has_anchor(text, anchor),
        (file, anchor) => {
            fs::read_to_string(dir.join(file)).is_ok_and(|page| has_anchor(&page, anchor))
        }
    };
    paths
        .chain(links(text).filter(|link| !exists(link)))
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
    let text = "`om/src/lib.rs`, `om/src/gone.rs`, `om/src/ops/<verb>.rs`, [a](README.md#a-tour), [b](gone.md).";
    assert_eq!(missing(text, root()), ["om/src/gone.rs", "gone.md"]);
}

#[test]
fn a_link_to_a_missing_heading_is_found() {
    let text =
        "# The `a.b` key\n```sh\n# code\n```\n[a](#the-ab-key), [b](#code), [c](README.md#gone)";
    assert_eq!(missing(text, root()), ["#code", "README.md#gone"]);
}

/// mdBook builds only the pages of the summary, and the packages have no other part of the source tree.
#[test]
fn the_manual_has_every_page_and_no_link_leaves_it() {
    let docs = root().join("docs").canonicalize().unwrap();
    let summary = fs::read_to_string(docs.join("SUMMARY.md")).unwrap();
    for page in pages() {
        let page = page.canonicalize().unwrap();
        let name = page.strip_prefix(&docs).unwrap().to_str().unwrap();
        let is_listed = name == "SUMMARY.md" || links(&summary).any(|link| link == name);
        assert!(is_listed, "add {name} to docs/SUMMARY.md");
        let text = fs::read_to_string(&page).unwrap();
        for (file, _) in links(&text).map(split_link) {
            let target = page.parent().unwrap().join(file).canonicalize();
            let is_inside = target.is_ok_and(|path| path.starts_with(&docs) && path.is_file());
            assert!(
                file.is_empty() || is_inside,
                "{name} links to {file}, which the manual lacks"
            );
        }
    }
}

#[test]
fn every_page_that_the_code_names_exists() {
    let sources = product_sources(&|_| true);
    let mut pages = missing(&sources, root());
    pages.retain(|path| path.starts_with("docs/") && path.contains(".md"));
    assert!(pages.is_empty(), "{pages:?}");
}

#[test]
fn the_page_on_the_mount_has_every_option() {
    let source = fs::read_to_string(root().join("fs/src/mount/options.rs")).unwrap();
    let (_, rest) = source.split_once("const SUPPORTED_OPTIONS").unwrap();
    let list = rest.split('"').nth(1).unwrap().replace(" or ", ",");
    let page = fs::read_to_string(root().join("docs/guide/mount.md")).unwrap();
    for entry in list.replace('\\', "").split(',') {
        let option = entry.split_whitespace().next().unwrap();
        assert!(
            page.contains(&format!("`{option}`")),
            "describe {option} in docs/guide/mount.md"
        );
    }
}
