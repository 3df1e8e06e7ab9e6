//! Mirrors that have lost their common snapshot, and data that has moved between two rounds.

use ozone_tests::content::{bytes, write_unsplit};
use ozone_tests::s3::S3;

use super::damage::start;
use super::store_objects::OwnStore;
use crate::mirrors::rounds::delete_held;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use std::path::{Path, PathBuf};

use super::{MIB, RUN};
use crate::mirrors::{
    PATIENCE, TREE, assert_equal, assert_refused, interrupt, mirror, script, snapshots,
    start_until, without_history,
};

const ARCHIVE: &str = "run vol/source s3://store/m";
const FAILBACK: &str = "failback vol/target vol/source";
const EDIT: &str = "printf edited | dd of=large bs=1 seek=2000000 conv=notrunc";

fn fill(source: &Path) {
    script(source, TREE);
    write_unsplit(&source.join("large"), &bytes(1, 6 * MIB)).unwrap();
    write_unsplit(&source.join("same"), &bytes(2, 2 * MIB + 5)).unwrap();
}

fn lose_snapshots(cluster: &Cluster, source: &Path) {
    for name in snapshots(source) {
        delete_held(cluster, "source", &name);
    }
}

fn sent(site: &OwnStore, line: &str) -> usize {
    mirror(site, line)["bytes"].as_u64().unwrap() as usize
}

/// Returns the only snapshot from before a resynchronisation.
fn kept(bucket: &Path) -> PathBuf {
    let mut names = snapshots(bucket);
    names.retain(|it| it.starts_with("kept-"));
    assert_eq!(names.len(), 1, "{names:?}");
    bucket.join(".snapshot").join(&names[0])
}

#[test]
fn an_older_target_gets_only_the_differences() {
    let (site, source, target) = start();
    fill(&source);
    mirror(&site, RUN);
    lose_snapshots(&site.0, &source);
    // The size and the modification time hide the edit. One link is split, and two are new.
    script(&source, &format!("touch -r large time; {EDIT}; fallocate -p -o 4M -l 1M large; touch -r time large
        cp link copy; mv copy link; ln -f one two; ln same a/same; chmod 600 empty; ln -sfn a symlink"));
    assert_eq!(sent(&site, RUN), MIB + "linked\n".len());
    assert_equal(&source, &target, "after the resynchronisation");
    script(&source, "mv large moved; echo >again");
    assert_eq!(sent(&site, RUN), 1);
    assert_equal(&source, &target, "after the next round");
    assert_eq!(
        (
            snapshots(&source).len(),
            without_history(&site, &target).len()
        ),
        (1, 2)
    );
}

#[test]
fn entries_that_the_source_lacks_need_consent_and_stay_in_a_snapshot() {
    let (site, source, target) = start();
    fill(&source);
    mirror(&site, RUN);
    let before = capture(&source);
    lose_snapshots(&site.0, &source);
    script(&source, "rm -r gone empty; mkdir empty");
    write_unsplit(&source.join("new"), &bytes(3, 6 * MIB)).unwrap();
    assert_refused(&site, RUN, "/gone/deep/saved");
    assert_same(&before, &capture(&target), "after the refusal");
    assert_eq!(
        (
            snapshots(&source).len(),
            without_history(&site, &target).len()
        ),
        (0, 1)
    );

    // At this rate, the wait would end before the bytes of the large files were compared.
    let line = format!("{RUN} --discard-changes --bandwidth 50KiB");
    drop(start_until(&site, &line, &target.join("new"), 0));
    assert!(sent(&site, RUN) <= 6 * MIB);
    assert_equal(&source, &target, "after the second attempt");
    assert_same(&before, &capture(&kept(&target)), "in the kept snapshot");
}

#[test]
fn a_failback_returns_lost_files_and_protects_unmirrored_ones() {
    let (site, source, target) = start();
    fill(&source);
    mirror(&site, RUN);
    lose_snapshots(&site.0, &source);
    mirror(&site, "failover vol/target");
    script(&source, "rm gone/lost; echo 3 >two");
    script(&target, &format!("{EDIT}; echo 4 >two"));
    assert_refused(&site, FAILBACK, "[\"/two\"]");
    assert_eq!(
        (
            snapshots(&source).len(),
            without_history(&site, &target).len()
        ),
        (0, 1)
    );

    script(&source, "echo 4 >two");
    let expected = capture(&target);
    assert_eq!(sent(&site, FAILBACK), MIB + "lost\n".len());
    assert_same(&expected, &capture(&source), "after the failback");
    script(&source, "echo >again");
    assert_eq!(sent(&site, RUN), 1);
    assert_equal(&source, &target, "after the next round");
    assert_eq!(
        (
            snapshots(&source).len(),
            without_history(&site, &target).len()
        ),
        (2, 1)
    );
}

#[test]
fn a_first_round_continues_without_its_snapshot_and_its_part_is_no_complete_round() {
    let (site, source, target) = start();
    script(&source, "mkdir gone; seq 999 >new");
    interrupt(&site, RUN, &target.join("new"));
    lose_snapshots(&site.0, &source);
    script(&source, "rmdir gone");
    assert_refused(&site, RUN, "[\"/gone\"]");
    assert_refused(&site, "failover vol/target", "--force");
    mirror(&site, &format!("{RUN} --discard-changes"));
    assert_equal(&source, &target, "after the resynchronisation");
}

#[test]
fn the_replacement_of_a_failed_first_round_discards_nothing_without_consent() {
    let (site, source, target) = start();
    // The first batch fits.
    site.0.sh("bucket create --namespace-quota 280 vol/target");
    script(&source, "mkdir many; cd many; seq 300 | xargs mkdir");
    assert_refused(&site, RUN, "Raise that quota");
    script(&source, "rm -r many");
    assert_refused(&site, RUN, "--discard-changes");
    assert!(target.join("many").exists());
}

#[test]
fn an_object_store_keeps_its_equal_objects() {
    let (site, source, _) = start();
    site.0.sh("volume create flat");
    site.0.sh("bucket create -l OBJECT_STORE flat/source");
    let put = |key: &str, content: &[u8]| {
        let file = source.join("upload");
        write_unsplit(&file, content).unwrap();
        site.0
            .sh(&format!("key put flat/source/{key} {}", file.display()));
    };
    put("dir/same", &bytes(1, MIB));
    put("replaced", b"old");
    let line = "run flat/source flat/target";
    let round = mirror(&site, line);
    let name = round["snapshot"].as_str().unwrap();
    let id = name.split('-').nth(1).unwrap();
    site.0.sh(&format!(
        "snapshot release flat/source {name} --name mirror:{id}"
    ));
    site.0.sh(&format!("snapshot delete flat/source {name}"));
    put("replaced", b"new");
    assert_eq!(sent(&site, line), 3);
    script(&site.0.mountpoint().join("flat"), "diff -r source target");
}

#[test]
fn an_archive_keeps_its_equal_chunks() {
    let (site, source, _) = start();
    fill(&source);
    mirror(&site, &format!("{ARCHIVE} --keep-for 0s"));
    lose_snapshots(&site.0, &source);
    script(
        &source,
        &format!("{EDIT}; mv same moved; cp two copy; mv copy two"),
    );
    let listing = || String::from_utf8(site.1.call("GET", "/store", b"").body).unwrap();
    let before = listing();
    assert_refused(&site, ARCHIVE, "\"/large\"");
    assert_refused(&site, &format!("{ARCHIVE} --keep-for 1d"), "[\"/same\"]");
    assert_eq!((listing(), snapshots(&source).len()), (before, 0));

    assert_eq!(sent(&site, &format!("{ARCHIVE} --discard-changes")), MIB);
    script(&source, "mv large renamed; echo >again");
    assert_eq!(sent(&site, ARCHIVE), 1);
    mirror(&site, "restore s3://store/m vol/copy");
    assert_equal(&source, &source.with_file_name("copy"), "in the store");
}

#[test]
fn packing_and_conversion_are_no_change_for_mirrors_diffs_and_restores() {
    let cluster = Cluster::start(ClusterOptions {
        datanodes: 5,
        ..Default::default()
    });
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/store", b"").status, 200);
    let site = OwnStore(cluster, s3);
    let (cluster, archive) = (&site.0, format!("{ARCHIVE} --decrypt"));
    cluster.succeed(&["admin", "encryption", "create", "team"]);
    cluster.sh("volume create vol");
    cluster.sh("bucket create -k team vol/source");
    let source = cluster.mountpoint().join("vol/source");
    write_unsplit(&source.join("image"), &bytes(1, 6 * MIB)).unwrap();
    script(
        &source,
        "dd if=/dev/urandom of=image bs=8K seek=200 count=1 conv=notrunc,fsync",
    );
    cluster.sh("snapshot create vol/source old");
    assert_eq!([sent(&site, RUN), sent(&site, &archive)], [6 * MIB; 2]);

    wait_for(PATIENCE, || {
        match cluster.metric_sum("om_inline_packed_bytes_total") {
            0..8192 => Err("the write is still inline".to_owned()),
            _ => Ok(()),
        }
    });
    cluster.sh("bucket set-replication-config -t EC -r rs-3-2-1024k --wait vol/source");
    cluster.sh("snapshot diff vol/source old .");
    for line in [
        "diff vol/source old . -r",
        "restore vol/source old --dry-run",
    ] {
        let report = cluster.sh(&format!("snapshot {line}"));
        assert!(!report.contains("image"), "{report}");
    }
    script(&source, "truncate -s 7M image");
    assert_eq!([sent(&site, RUN), sent(&site, &archive)], [0; 2]);
    assert_equal(&source, &source.with_file_name("target"), "after the moves");
}
