//! Files that cannot be read or stored, lost packs, and `mirror verify`.

use std::fs;

use ozone_tests::content::{bytes, write_unsplit};
use ozone_tests::corrupt;
use ozone_tests::s3::S3;

use super::protections::{call, get};
use super::store_objects::OwnStore;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;
use std::path::{Path, PathBuf};

use super::{MIB, RUN};
use crate::mirrors::{
    TREE, assert_equal, assert_refused, command, exiting_with, mirror, script, snapshots,
    without_history,
};

const ARCHIVE: &str = "run vol/source s3://store/m";
const VERIFY: &str = "verify vol/source vol/target";
const VERIFY_ARCHIVE: &str = "verify vol/source s3://store/m";

/// Returns a cluster with one copy of each block and an empty store, and the paths of its source and target.
pub(super) fn start() -> (OwnStore, PathBuf, PathBuf) {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let (s3, source) = (S3::of(&cluster, "root"), cluster.bucket("vol", "source"));
    assert_eq!(s3.call("PUT", "/store", b"").status, 200);
    let target = source.with_file_name("target");
    (OwnStore(cluster, s3), source, target)
}

fn write(dir: &Path, name: &str, seed: u64, size: usize) -> Vec<u8> {
    let content = bytes(seed, size);
    write_unsplit(&dir.join(name), &content).unwrap();
    content
}

fn assert_has(dir: &Path, name: &str, content: &[u8]) {
    assert!(
        fs::read(dir.join(name)).unwrap() == content,
        "{name} in {}",
        dir.display()
    );
}

/// Returns the block files that have a sample from the last mebibyte of `content`, with its offset.
fn places(cluster: &Cluster, content: &[u8]) -> Vec<(PathBuf, u64)> {
    let sample = &content[content.len() - MIB / 4..][..16];
    let blocks = corrupt::find(cluster.dir(), &|it| {
        it.extension().is_some_and(|it| it == "block")
    });
    let found = Vec::from_iter(blocks.into_iter().filter_map(|block| {
        let at = fs::read(&block)
            .ok()?
            .windows(16)
            .position(|it| it == sample)?;
        Some((block, at as u64))
    }));
    assert!(!found.is_empty(), "no block has the content");
    found
}

/// Returns the paths of the packs, in the order of their creation.
fn packs(s3: &S3) -> Vec<String> {
    let listing = s3.call("GET", "/store", b"").text;
    listing
        .split("<Key>m/packs/")
        .skip(1)
        .map(|it| format!("/store/m/packs/{}", &it[..16]))
        .collect()
}

fn restore(code: i32, site: &OwnStore, bucket: &str) -> PathBuf {
    exiting_with(code, site, &format!("restore s3://store/m vol/{bucket}"));
    site.0.mountpoint().join("vol").join(bucket)
}

#[test]
fn files_above_the_quota_keep_their_last_copy_and_arrive_once_they_fit() {
    let (site, source, target) = start();
    site.0.sh("bucket create --space-quota 2MB vol/target");
    script(
        &source,
        "mkdir dir; echo old >dir/replaced; echo old >grown",
    );
    mirror(&site, RUN);
    for (seed, name) in (1..).zip(["temporary", "grown", "new"]) {
        write(&source, name, seed, 3 * MIB);
    }
    script(
        &source,
        "mv temporary dir/replaced; ln new link; echo fits >small",
    );
    assert_eq!(exiting_with(3, &site, RUN)[0]["skipped"], 3);
    assert_has(&target, "small", b"fits\n");

    script(&source, "mv dir moved; mv grown renamed");
    assert_refused(&site, RUN, "\"moved/replaced\" is skipped");
    assert_eq!(run(&target, "ls", &["-A"]), "moved\nrenamed\nsmall\n");
    for name in ["moved/replaced", "renamed"] {
        assert_has(&target, name, b"old\n");
    }
    assert_eq!(mirror(&site, "status vol/target")["skipped"], 3);

    // The old copy is no base for this patch.
    script(&source, "printf x | dd of=renamed conv=notrunc");
    site.0.sh("bucket clrquota vol/target --space-quota");
    assert_eq!(mirror(&site, RUN)["bytes"], 9 * MIB);
    assert_equal(&source, &target, "without the quota");
}

#[test]
fn a_patch_that_fails_halfway_is_undone_and_a_failback_keeps_the_skipped_file() {
    let (site, source, target) = start();
    site.0.sh("bucket create --space-quota 4MB vol/target");
    let old = write(&source, "image", 1, MIB);
    mirror(&site, RUN);
    let new = write(&source, "image", 2, 5 * MIB);
    script(&source, "echo fits >small");
    assert_refused(
        &site,
        &format!("{RUN} --bandwidth 700KiB"),
        "before the rollback",
    );
    assert_has(&target, "image", &old);
    assert_has(&target, "small", b"fits\n");

    mirror(&site, "failover vol/target");
    assert_refused(&site, "failback vol/target vol/source", "--discard-changes");
    mirror(&site, "failback vol/target vol/source --discard-changes");
    assert_has(&source, "image", &new);
    site.0.sh("bucket clrquota vol/target --space-quota");
    mirror(&site, RUN);
    assert_equal(&source, &target, "after the failback");
}

#[test]
fn a_round_with_too_many_names_is_replaced_after_their_deletion() {
    let (site, source, target) = start();
    site.0.sh("bucket create --namespace-quota 10 vol/target");
    mirror(&site, RUN);
    script(&source, "mkdir many; cd many; seq 20 | xargs mkdir");
    assert_refused(&site, RUN, "Raise that quota");
    script(&source, "rm -r many; echo fits >small");
    mirror(&site, RUN);
    assert_equal(&source, &target, "after the deletion");
    assert_eq!(snapshots(&source).len(), 1);
}

#[test]
fn unreadable_files_keep_their_last_copy_in_buckets_and_stores() {
    let (mut site, source, target) = start();
    let old = write(&source, "edited", 1, 2 * MIB);
    script(
        &source,
        "mkdir -m 700 private opened; mkdir same; chmod 644 edited
        for f in replaced private/moved opened/file same/file; do echo old >$f; chmod 644 $f; done",
    );
    for line in [RUN, ARCHIVE] {
        mirror(&site, line);
    }
    let lost = [
        ("edited", 2, 3 * MIB),
        ("temporary", 3, 2 * MIB),
        ("new", 4, MIB),
        ("private/moved", 5, MIB),
        ("opened/file", 6, MIB),
        ("same/file", 7, MIB),
    ]
    .map(|(name, seed, size)| write(&source, name, seed, size));
    script(
        &source,
        "chmod 600 temporary; mv temporary replaced; mv private/moved .; chmod 755 opened; echo intact >small",
    );
    for (block, at) in lost.iter().flat_map(|it| places(&site.0, it)) {
        corrupt::flip(&block, at);
    }
    for line in [RUN, ARCHIVE, RUN, ARCHIVE] {
        assert_eq!(exiting_with(3, &site, line)[0]["skipped"], 6, "{line}");
    }
    for copy in [&target, &restore(3, &site, "older")] {
        assert_has(copy, "edited", &old);
        assert_has(copy, "replaced", b"old\n");
        let modes = "stat -c %a replaced moved opened/file edited same/file | xargs";
        assert_eq!(run(copy, "sh", &["-c", modes]), "600 600 600 644 644\n");
        assert_has(copy, "small", b"intact\n");
        assert!(!copy.join("new").exists());
    }

    // The datanode refuses the whole third mebibyte, which the truncation removes.
    // The target lacks the first mebibyte too, although that does not change now.
    script(
        &source,
        "rm new moved */file; : >replaced; truncate -s 1100K edited",
    );
    for line in [RUN, ARCHIVE] {
        mirror(&site, line);
    }
    for copy in [&target, &restore(0, &site, "newer")] {
        assert_equal(&source, copy, "without the damage");
    }
    site.0.kill9();
}

#[test]
fn a_restore_brings_the_predecessor_of_an_unreadable_version_back_as_a_noncurrent_one() {
    let (mut site, ..) = start();
    let (s3, archive) = (&site.1, "run s3v/history s3://store/m");
    site.0
        .sh("bucket create --layout obs --versioning s3v/history");
    let keys = ["kept", "expired"];
    let old = keys.map(|key| call(s3, "PUT", &format!("/history/{key}"), "old"));
    mirror(&site, archive);
    let lost = bytes(1, MIB);
    call(s3, "PUT", "/history/kept", &lost);
    site.0.sh("key cp s3v/history kept expired");
    call(
        s3,
        "DELETE",
        &format!("/history/expired?versionId={}", old[1]),
        "",
    );
    for (block, at) in places(&site.0, &lost) {
        corrupt::flip(&block, at);
    }
    exiting_with(3, &site, archive);
    exiting_with(3, &site, "restore s3://store/m s3v/copy");
    exiting_with(3, &site, "restore s3://store/m s3v/plain --waive versions");
    for (key, id) in keys.iter().zip(old) {
        assert_eq!(s3.call("GET", &format!("/copy/{key}"), b"").status, 404);
        assert_eq!(get(s3, &format!("/copy/{key}?versionId={id}")), "old");
        assert_eq!(get(s3, &format!("/plain/{key}")), "old");
    }
    site.0.kill9();
}

#[test]
fn verify_names_and_repairs_a_file_that_the_target_has_lost() {
    let (mut site, source, target) = start();
    let content = write(&source, "file", 1, 2 * MIB);
    script(
        &source,
        "ln file link; echo intact >small; truncate -s 3M hole",
    );
    let originals = places(&site.0, &content);
    mirror(&site, RUN);
    let before = site.0.om_requests("GetExtents");
    assert_eq!(mirror(&site, VERIFY)["damaged"], 0);
    let maps = site.0.om_requests("GetExtents") - before;
    assert!(maps <= 8, "{maps} maps for four names at two ends");
    for place in places(&site.0, &content) {
        if !originals.contains(&place) {
            corrupt::flip(&place.0, place.1);
        }
    }
    assert_refused(&site, VERIFY, "\"file\" is unreadable at the target");
    let lines = exiting_with(0, &site, &format!("{VERIFY} --repair"));
    assert!(
        lines[0]["damaged"] == 1 && lines[1]["bytes"] == 2 * MIB,
        "{lines:?}"
    );
    mirror(&site, VERIFY);
    assert_equal(&source, &target, "after the repair");
    assert_eq!(
        (
            snapshots(&source).len(),
            without_history(&site, &target).len()
        ),
        (1, 1)
    );
    site.0.kill9();
}

#[test]
fn a_later_round_retries_a_file_that_a_repair_has_skipped() {
    let (mut site, ..) = start();
    for (seed, (name, options)) in (1..).zip([("tree", "fso"), ("history", "obs --versioning")]) {
        let (from, to) = (format!("vol/{name}"), format!("vol/{name}-copy"));
        site.0
            .sh(&format!("bucket create --layout {options} {from}"));
        site.0.sh(&format!(
            "bucket create --layout {options} --space-quota 3500KB {to}"
        ));
        let source = site.0.mountpoint().join(&from);
        let content = write(&source, "file", seed, 3 * MIB);
        script(&source, "chmod 0 file");
        let originals = places(&site.0, &content);
        let [send, verify] = ["run", "verify"].map(|it| format!("{it} {from} {to}"));
        mirror(&site, &send);
        for place in places(&site.0, &content) {
            if !originals.contains(&place) {
                corrupt::flip(&place.0, place.1);
            }
        }
        // At this rate the draft gets a commit before its last one, and so it counts beside the damaged copy.
        let repair = format!("{verify} --repair --bandwidth 700KiB");
        assert_eq!(exiting_with(3, &site, &repair)[1]["skipped"], 1, "{name}");
        site.0.sh(&format!("bucket clrquota {to} --space-quota"));
        assert_eq!(mirror(&site, &send)["bytes"], 3 * MIB, "{name}");
        mirror(&site, &verify);
    }
    site.0.kill9();
}

#[test]
fn a_damaged_version_is_replaced_unless_it_is_locked() {
    let (mut site, ..) = start();
    site.0.sh("bucket create --object-lock vol/history");
    let source = site.0.mountpoint().join("vol/history");
    let [send, verify, repair] =
        ["run", "verify", "verify --repair"].map(|it| format!("{it} vol/history vol/copy"));
    let blocks = || {
        corrupt::find(site.0.dir(), &|it| {
            it.extension().is_some_and(|it| it == "block")
        })
    };
    let damage = |name: &str| {
        // A resynchronisation reads so small a file, and thus finds its damage.
        write(&source, name, 1, 200_000);
        let before = blocks();
        let round = mirror(&site, &send);
        for block in blocks().iter().filter(|it| !before.contains(it)) {
            corrupt::flip(block, 5000);
        }
        exiting_with(3, &site, &verify);
        round["snapshot"].as_str().unwrap().to_owned()
    };

    damage("renamed");
    script(&source, "mv renamed other");
    mirror(&site, &repair);
    mirror(&site, &verify);

    crate::mirrors::rounds::delete_held(&site.0, "history", &damage("compared"));
    mirror(&site, &send);
    mirror(&site, &verify);

    site.0
        .sh("bucket set-object-lock vol/history --mode governance --days 1");
    damage("locked");
    assert_refused(&site, &repair, "is locked at the target");
    site.0.kill9();
}

#[test]
fn a_restore_goes_around_a_damaged_pack_and_a_round_replaces_it() {
    let (site, source, _) = start();
    write(&source, "first", 1, MIB);
    mirror(&site, ARCHIVE);
    let second = write(&source, "second", 2, MIB);
    mirror(&site, ARCHIVE);
    // The oldest pack of chunks.
    let oldest = || {
        packs(&site.1)
            .into_iter()
            .map(|pack| (site.1.call("GET", &pack, b"").body, pack))
            .find(|it| it.0.len() == MIB)
            .unwrap()
    };
    assert_eq!(site.1.call("DELETE", &oldest().1, b"").status, 204);
    let partial = restore(3, &site, "partial");
    assert_eq!(run(&partial, "ls", &["-A"]), "second\n");
    assert_has(&partial, "second", &second);
    let output = command(&site, ARCHIVE).output().unwrap();
    let names_file = String::from_utf8_lossy(&output.stderr).contains("\"first\" is damaged");
    assert!(output.status.success() && names_file, "{output:?}");
    let round: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(round["bytes"], MIB);

    let (mut content, pack) = oldest();
    content[100] ^= 1;
    assert_eq!(site.1.call("PUT", &pack, &content).status, 200);
    assert_refused(&site, VERIFY_ARCHIVE, "\"second\" is damaged");
    mirror(&site, &format!("{VERIFY_ARCHIVE} --repair"));
    mirror(&site, VERIFY_ARCHIVE);
    assert_equal(&source, &restore(0, &site, "whole"), "after the repair");
}

#[test]
fn the_index_outlives_the_loss_of_one_copy_and_is_rebuilt_after_that_of_both() {
    let (site, source, _) = start();
    script(&source, TREE);
    mirror(&site, ARCHIVE);
    // A round ends with the two copies of its pages.
    let first_copy = packs(&site.1).into_iter().nth_back(1).unwrap();
    assert_eq!(site.1.call("DELETE", &first_copy, b"").status, 204);
    assert_equal(&source, &restore(0, &site, "first"), "with one copy");
    assert_eq!(exiting_with(3, &site, VERIFY_ARCHIVE)[0]["damagedPages"], 1);
    mirror(&site, ARCHIVE);
    mirror(&site, VERIFY_ARCHIVE);

    for pack in packs(&site.1) {
        assert_eq!(site.1.call("DELETE", &pack, b"").status, 204);
    }
    mirror(&site, ARCHIVE);
    assert_equal(&source, &restore(0, &site, "second"), "with a new index");
}

#[test]
fn the_copy_of_the_manifest_replaces_a_lost_one() {
    let (site, source, _) = start();
    for seed in [1, 2] {
        write(&source, "file", seed, 1000);
        mirror(&site, ARCHIVE);
    }
    let manifest = "/store/m/ozone-mirror";
    assert_eq!(site.1.call("DELETE", manifest, b"").status, 204);
    for line in [ARCHIVE, "restore s3://store/m vol/copy"] {
        assert_refused(&site, line, "ozone-mirror.copy");
    }
    let copy = site.1.call("GET", "/store/m/ozone-mirror.copy", b"").body;
    assert_eq!(site.1.call("PUT", manifest, &copy).status, 200);
    assert_equal(&source, &restore(0, &site, "copy"), "with the copy");
    assert_eq!(mirror(&site, ARCHIVE)["bytes"], 0);
}

#[test]
fn a_collection_goes_around_a_damaged_chunk_and_the_next_round_replaces_it() {
    let (site, source, _) = start();
    write(&source, "file", 1, 1000);
    mirror(&site, ARCHIVE);
    // So small a pack counts as sparse.
    let pack = packs(&site.1).remove(0);
    assert_eq!(site.1.call("PUT", &pack, &bytes(2, 1000)).status, 200);
    write(&source, "garbage", 3, 6 * MIB);
    mirror(&site, ARCHIVE);
    script(&source, "rm garbage");
    assert_eq!(exiting_with(3, &site, ARCHIVE)[0]["skipped"], 1);
    let doctor = site.0.doctor();
    doctor.finds("mirror_lag", &["of /vol/source", "skipped 1 of"]);
    assert_eq!(mirror(&site, ARCHIVE)["bytes"], 1000);
    doctor.clears("mirror_lag");
    assert_equal(&source, &restore(0, &site, "copy"), "after the next round");
}
