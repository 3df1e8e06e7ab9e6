//! The long tests of [`crate::prefixes`].

use std::collections::{BTreeMap, BTreeSet};

use ozone_model::prefixes::{ancestors, directory_id, split};
use ozone_om::tables;
use ozone_proto::om::Status;

use crate::object_store::object_store;
use crate::objects::{delete, put};
use crate::prefixes::{faults, locate, mtime, number};
use crate::support::Om;

/// Returns the entries of each directory but the root.
fn tree(keys: &BTreeSet<&'static str>) -> BTreeMap<&'static [u8], BTreeSet<&'static [u8]>> {
    let mut tree = BTreeMap::<_, BTreeSet<_>>::new();
    for key in keys.iter().copied().map(str::as_bytes) {
        for (prefix, _) in ancestors(0, key).skip(1) {
            tree.entry(prefix).or_default();
            tree.entry(split(prefix).0).or_default().insert(prefix);
        }
        tree.entry(split(key).0).or_default().insert(key);
    }
    tree.retain(|prefix, _| !prefix.is_empty());
    tree
}

#[test]
fn a_directory_gets_a_new_time_exactly_with_its_entries_and_has_a_row_while_it_exists() {
    const KEYS: [&str; 9] = [
        "a/", "a/1", "a/z", "a/b/", "a/b/1", "a/b/2", "a/b/c/1", "d/e/1", "1",
    ];
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, mut keys) = (object_store(&mut om), BTreeSet::new());
    for step in 0..1500 {
        // The hash serves as a random number.
        let (key, old) = (
            KEYS[directory_id(step, b"/") as usize % KEYS.len()],
            tree(&keys),
        );
        let times = BTreeMap::from_iter(old.keys().map(|it| (*it, mtime(&om, root, it))));
        if keys.remove(key) {
            assert_eq!(delete(&mut om, key), Status::Ok);
        } else {
            keys.insert(key);
            assert_eq!(put(&mut om, key), Status::Ok);
        }
        let (new, now) = (tree(&keys), om.log.len() as u64 * 1_000_000_000);
        assert_eq!(faults(&om), [""; 0]);
        for (prefix, entries) in &new {
            let expected = if old.get(prefix) == Some(entries) {
                times[prefix]
            } else {
                now
            };
            assert_eq!(mtime(&om, root, prefix), expected, "{key} in {keys:?}");
            assert_eq!(
                locate(&*om.state.store().unwrap(), number(root, prefix)).unwrap(),
                *prefix
            );
        }
        assert_eq!(
            om.rows(tables::LOCATION),
            1 + keys.len() + new.len(),
            "{key} in {keys:?}"
        );
    }
}

#[test]
fn the_time_of_a_large_directory_costs_as_much_as_that_of_a_small_one() {
    let cpu_ns = || -> u64 {
        let fields = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
        fields.split(' ').next().unwrap().parse().unwrap()
    };
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    let [small, large] = [("small/", 5), ("large/", 5000)].map(|(prefix, entries)| {
        let key = |number: u32| format!("{prefix}{number:05}");
        for number in 0..entries {
            assert_eq!(put(&mut om, &key(number)), Status::Ok);
        }
        let began = cpu_ns();
        // As in a queue, each deletion takes the entry that the row names.
        for number in 0..300 {
            assert_eq!(put(&mut om, &key(entries + number)), Status::Ok);
            let before = mtime(&om, root, prefix.as_bytes());
            assert_eq!(delete(&mut om, &key(number)), Status::Ok);
            assert!(mtime(&om, root, prefix.as_bytes()) > before);
        }
        cpu_ns() - began
    });
    assert!(large < 4 * small, "{large} ns beside {small} ns");
}
