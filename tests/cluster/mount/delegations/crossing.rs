//! Two holders that reach into each other's directories.

use std::fs::{self, File};

use ozone_tests::content::number;

use super::Team;

#[test]
fn two_holders_cannot_move_their_directories_into_each_other() {
    let team = Team::shared();
    for _ in 0..number("ROUNDS", 2) {
        team.retry(|top| {
            // Each mount holds the directory that it moves, its parent, and a target deep in the other tree.
            let moves = [(&team.holder, "a", "b"), (&team.neighbour, "b", "a")].map(
                |(bucket, own, other)| {
                    let at = |path: String| bucket.join(top).join(path);
                    let dirs = [
                        at(own.to_owned()),
                        at(format!("{own}/tree")),
                        at(format!("{other}/tree/deep/target")),
                    ];
                    dirs.map(|dir| {
                        fs::create_dir_all(&dir)
                            .and_then(|()| File::open(dir))
                            .unwrap()
                    })
                },
            );
            // Paths through descriptors look up no ancestor.
            let moves = moves.each_ref().map(|dirs| dirs.each_ref().map(path_of));
            moves
                .as_flattened()
                .iter()
                .for_each(|dir| team.cluster.await_delegation(dir));
            let results = moves
                .map(|[parent, _, target]| fs::rename(parent.join("tree"), target.join("tree")));
            assert!(results[0].is_ok() && results[1].is_err(), "{results:?}");
            assert!(
                team.neighbour
                    .join(top)
                    .join("b/tree/deep/target/tree/deep")
                    .is_dir()
            );
            Ok(())
        });
    }
}

fn path_of(dir: &File) -> std::path::PathBuf {
    format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(dir)).into()
}
