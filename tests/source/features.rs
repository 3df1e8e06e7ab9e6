//! Each library has the same features however the workspace is built, so that it is compiled once.

use std::collections::{BTreeMap, BTreeSet};

/// Package with version → the sets of features with which it is compiled, procedural macros included.
pub(crate) type Features = BTreeMap<String, BTreeSet<String>>;

/// Returns the libraries that building `part` would recompile after a build of `whole`.
pub(crate) fn differing(whole: &Features, part: &Features) -> Vec<String> {
    let mut found = Vec::new();
    for (package, sets) in part {
        let known = whole.get(package);
        for set in sets {
            if !known.is_some_and(|known| known.contains(set)) {
                found.push(format!("{package}: has [{set}], needs {known:?}"));
            }
        }
    }
    found
}

#[test]
fn a_library_with_fewer_features_is_found() {
    let of =
        |set: &str| Features::from([("tokio v1".to_owned(), BTreeSet::from([set.to_owned()]))]);
    assert_eq!(differing(&of("fs,net"), &of("net")).len(), 1);
    assert!(differing(&of("fs,net"), &of("fs,net")).is_empty());
}
