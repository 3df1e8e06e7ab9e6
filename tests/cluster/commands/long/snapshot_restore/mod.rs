//! The long tests of [`crate::snapshot_restore`].

mod limits;

use std::fs;
use std::path::Path;

use ozone_tests::content::{rng, rounds};
use ozone_tests::tree::{Change, Tree, assert_same, capture};
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::snapshot_restore::{dry_run, restore, script, snapshot, undo_of};

#[test]
fn renamed_directories_move_back_and_both_mounts_see_it() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let data = format!("{vol}/data");
    let (bucket, second) = (cluster.bucket(&vol, "data"), cluster.mount_again());
    let other = second.path().join(&data);
    let dirs = "a b x y z outer outer/inner gone gone/saved wrapped peel peel/core";
    script(
        &bucket,
        &format!(
            "for d in {dirs}; do mkdir $d; echo $d > $d/f; done; echo 1 > one; ln one gone/two; ln one a/three"
        ),
    );
    let before = snapshot(&cluster, "good");
    let inodes = || {
        script(
            &other,
            "stat -c %i a/f b/f x/f y/f z/f outer/f outer/inner/f gone/saved/f",
        )
    };
    let numbers = inodes();
    script(
        &bucket,
        "mv a t; mv b a; mv t b; mv x t; mv y x; mv z y; mv t z; mv outer/inner .; mv outer inner; mkdir new; mv gone/saved new
         mv wrapped t; mkdir wrapped; mv t wrapped; echo 2 >> one; chmod 700 x; mv y/f y/g
         mv peel/core t; rm -r peel; mv t peel",
    );
    cluster.succeed(&["fs", "-rm", "-r", "-skipTrash", &format!("/{data}/gone")]);
    capture(&other);
    let open = fs::File::open(other.join("one")).unwrap();

    let job = restore(&cluster, &format!("{data} good"));
    assert_same(&before, &capture(&bucket), "first mount");
    assert_same(&before, &capture(&other), "second mount");
    assert_eq!(inodes(), numbers);
    assert_eq!(std::io::read_to_string(open).unwrap(), "1\n2\n");
    assert_eq!(dry_run(&cluster, &format!("{data} good")), [""; 0]);
    assert_eq!(restore(&cluster, &format!("{data} good"))["restored"], 0);

    restore(&cluster, &format!("{data} {}", undo_of(&job)));
    script(
        &other,
        &format!(
            "diff -r . .snapshot/{}; test one -ef b/three",
            undo_of(&job)
        ),
    );
}

/// Restores an entry of the root, and checks that it equals the snapshot while the content of all others stays.
fn restore_alone(cluster: &Cluster, snapshot: &str, top: &Path) {
    let bucket = cluster.mountpoint().join("vol/data");
    // Hard links can lead out of either part.
    let part = |root: &Path, is_inside: bool| {
        let mut tree = capture(root);
        tree.retain(|path, _| path.starts_with(top) == is_inside && path != Path::new(""));
        for entry in tree.values_mut() {
            (entry.nlink, entry.link_to) = (0, None);
        }
        tree
    };
    let contents =
        |tree: Tree| Vec::from_iter(tree.into_iter().map(|(path, it)| (path, it.content)));
    let (outside, line) = (
        contents(part(&bucket, false)),
        format!("{snapshot} {}", top.display()),
    );
    restore(cluster, &format!("vol/data {line} --no-undo"));
    let past = bucket.join(".snapshot").join(snapshot);
    assert_same(&part(&past, true), &part(&bucket, true), &line);
    assert!(
        outside == contents(part(&bucket, false)),
        "{line} has changed other entries"
    );
}

#[test]
fn random_trees_return_to_any_snapshot() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (bucket, mut rng) = (cluster.bucket("vol", "data"), rng());
    script(&bucket, "for a in 0 1 2; do mkdir -p n$a/n0 n$a/n1; done");
    let mut states = Vec::new();
    for round in rounds(8) {
        if round == 4 {
            cluster.sh("bucket setquota vol/data --namespace-quota 100000");
        }
        for _ in 0..6 {
            let paths = Vec::from_iter(capture(&bucket).into_keys().skip(1));
            for _ in 0..15 {
                let mut change = Change::random(&mut rng);
                if let Some(existing) = paths
                    .choose(&mut rng)
                    .filter(|_| change.kind > 3 && change.kind != 7)
                {
                    change.path.clone_from(existing);
                }
                let _ = change.apply(&bucket);
            }
        }
        let name = format!("round{round}");
        states.push((snapshot(&cluster, &name), name));
        if round % 3 == 2 {
            let (_, name) = states.remove(rng.random_range(0..states.len()));
            cluster.sh(&format!("snapshot delete vol/data {name}"));
        }
        let (expected, name) = states.choose(&mut rng).unwrap();
        let tops = expected.keys().filter(|it| it.iter().count() == 1);
        for top in Vec::from_iter(tops).sample(&mut rng, 2) {
            restore_alone(&cluster, name, top);
        }
        restore(&cluster, &format!("vol/data {name} --no-undo"));
        assert_same(expected, &capture(&bucket), name);
    }
    assert!(
        !cluster
            .sh("snapshot list vol/data")
            .contains("before-restore")
    );
}
