//! Comments, docs, names and messages follow the writing rules of CONTRIBUTING.md.

use std::path::Path;
use std::process::{Command, Output};

use super::root;

fn count_phrases(tree: &Path) -> Output {
    let script = root().join("scripts/phrases.py");
    Command::new("python3")
        .arg(script)
        .arg(tree)
        .output()
        .expect("python3")
}

#[test]
fn no_text_uses_a_ruled_out_phrase() {
    let output = count_phrases(root());
    let lines = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "name the component or the thing (CONTRIBUTING.md, Writing):\n{lines}"
    );
}

#[test]
fn a_phrase_is_found_across_comment_lines_and_in_names() {
    let tree = tempfile::tempdir().unwrap();
    let source = concat!("\n/// Sends what\n/// is left.\nfn what", "_it_has() {}\n");
    std::fs::write(tree.path().join("a.rs"), source).unwrap();
    let output = count_phrases(tree.path());
    let lines = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(
        lines.contains("a.rs:2:") && lines.contains("a.rs:4:"),
        "{lines}"
    );
}
