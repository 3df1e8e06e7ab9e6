//! The long tests of [`crate::journal::trees`].

use std::collections::{BTreeMap, BTreeSet};

use ozone_model::events::{self, Dialect, EventName};
use ozone_om::tables;
use ozone_proto::journal::JournalEntry;
use ozone_proto::namespace::{DirRef, PurgeRequest, RenameRequest};
use ozone_proto::om::om_request::Body;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::journal::trees::{journal, names, remove_tree, tree};
use crate::objects;
use crate::support::{Om, rename, unlink};

fn paths(entries: &[JournalEntry]) -> Vec<String> {
    let path = |it: &JournalEntry| String::from_utf8(it.path.to_vec()).unwrap();
    entries.iter().map(path).collect()
}

/// Tries one change. Many are refused.
fn change(om: &mut Om, root: DirRef, rng: &mut StdRng) {
    let found = names(om, root);
    let mut dirs = vec![(String::new(), root)];
    dirs.extend(
        found
            .iter()
            .filter_map(|(path, dir)| Some((format!("{path}/"), (*dir)?))),
    );
    let mut pick = || {
        (
            dirs.choose(rng).unwrap(),
            *["a", "a.b", "b"].choose(rng).unwrap(),
        )
    };
    let (((prefix, dir), name), ((_, other), other_name)) = (pick(), pick());
    let path = format!("{prefix}{name}");
    match rng.random_range(0..20) {
        0..5 => _ = objects::put(om, &path),
        5..7 => _ = objects::put(om, &format!("{path}/a/b")),
        7..9 => _ = objects::put(om, &format!("{path}/")),
        9 => _ = objects::delete(om, &path),
        10 => drop(om.call(unlink(*dir, name, rng.random(), None))),
        11 => _ = remove_tree(om, &path),
        12..14 => drop(om.call(Body::Purge(PurgeRequest {
            deleted_dirs: om.keys(tables::DELETED_DIRECTORY),
            limit: 2,
            ..Default::default()
        }))),
        choice => drop(om.call(Body::Rename(RenameRequest {
            exchange: choice < 16,
            ..rename(*dir, name, *other, other_name)
        }))),
    }
}

#[test]
fn a_late_reader_gets_exactly_the_names_that_each_tree_had_and_its_copy_ends_up_equal() {
    let mut trees = 0;
    for seed in 0..10 {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let (root, _) = om.bucket();
        let mut rng = StdRng::seed_from_u64(seed);
        let mut before = BTreeMap::new();
        for _ in 0..250 {
            before.insert(om.log.len() as u64 + 1, names(&om, root));
            change(&mut om, root, &mut rng);
        }
        let mut copy = BTreeSet::new();
        for entry in journal(&om) {
            let (below, has_gap) = tree(&om, entry.position, "", 2);
            assert!(!has_gap);
            if events::has_tree(&entry) {
                let prefix = format!("{}/", String::from_utf8_lossy(&entry.path));
                let had = before[&entry.position.unwrap().index].keys().cloned();
                let mut listed = paths(&below);
                listed.sort();
                let had = Vec::from_iter(had.filter(|it| it.starts_with(&prefix)));
                assert_eq!(listed, had, "seed {seed}: {entry:?}");
                trees += 1;
            }
            let all = below.iter().chain([&entry]);
            for event in all.flat_map(|it| events::of_entry(it, Dialect::Minio)) {
                match event.name {
                    EventName::Delete => copy.remove(&event.key),
                    _ => copy.insert(event.key),
                };
            }
        }
        copy.retain(|key| !key.ends_with('/'));
        let files = names(&om, root)
            .into_iter()
            .filter(|(_, dir)| dir.is_none());
        assert_eq!(copy, files.map(|(path, _)| path).collect(), "seed {seed}");
    }
    assert!(trees > 100, "{trees}");
}
