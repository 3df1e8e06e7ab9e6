use std::sync::Arc;

use super::*;

const DIGESTS: Update = Update {
    ino: 7,
    index: Some(1),
    copies: false,
    is_recorded: true,
};
const COPIES: Update = Update {
    copies: true,
    ..DIGESTS
};

fn with_base(update: Update, base: &str) -> PageBases {
    let bases = PageBases::new(Ledger::default());
    bases.update(update, 0, &padded(base.as_bytes()));
    bases
}

/// Returns the new content, and a `!` after a conflict.
fn merge(bases: &PageBases, written: &str, stored: &str) -> String {
    let merged = bases.merge((7, 0), written.as_bytes(), stored.as_bytes(), None);
    String::from_utf8(merged.bytes).unwrap() + if merged.has_conflict { "!" } else { "" }
}

#[test]
fn a_copy_merges_different_bytes_and_a_digest_different_pages() {
    let cases = [
        ("A..", "...", ["A..", "A.."]),
        ("...", ".B.", [".B.", ".B."]),
        ("A..", "A..", ["A..", "A.."]),
        ("A..", ".B.", ["AB.", ".B.!"]),
        ("A.A", "B..", ["B..!", "B..!"]),
        ("A.A", "..", ["A.", "..!"]),
        ("A..", "", ["", ""]),
    ];
    for (written, stored, expected) in cases {
        let found = [COPIES, DIGESTS].map(|it| merge(&with_base(it, "..."), written, stored));
        assert_eq!(found, expected, "{written} onto {stored}");
    }
}

#[test]
fn a_store_and_a_write_of_one_host_both_stay_without_a_copy() {
    for bases in [with_base(DIGESTS, "..."), PageBases::new(Ledger::default())] {
        let merged = bases.merge((7, 0), b"A..", b".w.", Some(&[1..2, 4096..4097]));
        assert_eq!(merged.bytes, b"Aw.");
        assert!(!merged.has_conflict);
    }
}

#[test]
fn a_page_of_zeros_merges_without_a_copy() {
    assert_eq!(merge(&with_base(DIGESTS, ""), "A\0", "\0B"), "AB");
}

#[test]
fn a_partial_write_is_no_store_and_leaves_the_age_of_its_page() {
    for (update, expected) in [(COPIES, "A.."), (DIGESTS, "...!")] {
        let (bases, index) = (with_base(update, "..."), Some(2));
        bases.update(Update { index, ..update }, 1, b"w");
        assert_eq!(merge(&bases, "Aw.", "..."), expected);
        assert!(bases.are_at(7, 0..3, 1) && !bases.are_at(7, 0..4097, 1));
    }
}

#[test]
fn full_memory_evicts_the_oldest_copies_and_then_digests() {
    let bases = with_base(COPIES, "...");
    bases.update(COPIES, PAGE as u64, &vec![1; COPY_MEMORY]);
    assert_eq!(merge(&bases, "A..", ".B."), ".B.!");
    assert_eq!(merge(&bases, "A..", "..."), "A..");
    for group in 1..DIGEST_MEMORY / size_of::<Group>() {
        bases.update(DIGESTS, (group * GROUP * PAGE) as u64, b"x");
    }
    assert_eq!(merge(&bases, "A..", "..."), "...!");
}

#[test]
fn the_next_server_gets_the_last_digests() {
    let ledger = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
    let first = PageBases::new(ledger.clone());
    first.update(COPIES, 0, &padded(b"old"));
    first.update(COPIES, 0, b"...");
    let ledger = ledger.freeze();
    let next = PageBases::new(ledger.clone());
    assert_eq!(merge(&next, "A..", "..."), "A..");
    assert_eq!(merge(&next, "A..", "old"), "old!");
    next.forget(7);
    assert_eq!(ledger.count(Kind::PageBases), 0);
}
