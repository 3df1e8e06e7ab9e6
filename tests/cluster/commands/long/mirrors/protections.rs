//! Settings, versions and locks travel, and objects appear whole.

use ozone_tests::content::{bytes, files_containing};
use ozone_tests::s3::S3;

use super::store_objects::OwnStore;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use super::MIB;
use crate::mirrors::{
    PATIENCE, Running, assert_refused, command, exiting_with, interrupt, mirror, script, snapshots,
    start_until,
};

pub(super) const RUN: &str = "run s3v/source s3v/target";
const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const OBJECT_LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
const COMPLIANCE: &str = "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>2100-01-01T00:00:00Z</RetainUntilDate></Retention>";
pub(super) const HOLD: &str = "<LegalHold><Status>ON</Status></LegalHold>";

/// Returns a cluster with the empty buckets `s3v/source` and `s3v/store`.
pub(super) fn start(layout: &str) -> OwnStore {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.acl.enabled=true".into()],
        ..Default::default()
    });
    let s3 = S3::of(&cluster, "root");
    // The gateway creates its volume with the first bucket.
    call(&s3, "PUT", "/store", "");
    cluster.sh(&format!("bucket create --layout {layout} s3v/source"));
    OwnStore(cluster, s3)
}

/// Returns the version id in the reply, if any.
pub(super) fn call(s3: &S3, method: &'static str, url: &str, body: impl AsRef<[u8]>) -> String {
    let (path, query) = parse(url);
    let reply = s3.call_with_query(method, (path, &query), body.as_ref());
    assert!(reply.status < 300, "{method} {url}: {}", reply.text);
    reply
        .header("x-amz-version-id")
        .unwrap_or_default()
        .to_owned()
}

pub(super) fn get(s3: &S3, url: &str) -> String {
    let (path, query) = parse(url);
    String::from_utf8_lossy(&s3.call_with_query("GET", (path, &query), b"").body).into_owned()
}

fn parse(url: &str) -> (&str, Vec<(&str, &str)>) {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    (
        path,
        query
            .split_terminator('&')
            .map(|it| it.split_once('=').unwrap_or((it, "")))
            .collect(),
    )
}

pub(super) fn history(s3: &S3, bucket: &str) -> Vec<String> {
    let listing = get(s3, &format!("/{bucket}?versions"));
    let is_compared = |element: &&str| {
        ["Key>", "VersionId>", "IsLatest>", "Size>"]
            .iter()
            .any(|it| element.starts_with(it))
    };
    assert!(listing.contains("<VersionId>"), "{listing}");
    listing
        .split('<')
        .filter(is_compared)
        .map(str::to_owned)
        .collect()
}

pub(super) fn set_policy(s3: &S3, bucket: &str, rules: &[(&str, &str)]) {
    let statements = Vec::from_iter(rules.iter().map(|(effect, keys)| {
        let resource = format!("arn:aws:s3:::{bucket}/{keys}");
        serde_json::json!({"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": resource})
    }));
    call(
        s3,
        "PUT",
        &format!("/{bucket}?policy"),
        serde_json::json!({"Statement": statements}).to_string(),
    );
}

fn lose_snapshots(cluster: &Cluster) {
    for name in snapshots(&cluster.mountpoint().join("s3v/source")) {
        let id = name.split('-').nth(1).unwrap();
        cluster.sh(&format!(
            "snapshot release s3v/source {name} --name mirror:{id}"
        ));
        cluster.sh(&format!("snapshot delete s3v/source {name}"));
    }
}

#[test]
fn a_target_follows_the_settings_of_its_source_and_keeps_its_own() {
    let host @ OwnStore(cluster, s3) = &start("obs");
    let (guest, keys) = (S3::of(cluster, "guest"), ["open", "payroll", "local"]);
    let readable =
        || keys.map(|key| guest.call("GET", &format!("/target/{key}"), b"").status == 200);
    cluster.sh("bucket create --layout obs s3v/target");
    for key in keys {
        call(s3, "PUT", &format!("/source/{key}"), key);
    }
    set_policy(s3, "source", &[("Allow", "*"), ("Deny", "payroll")]);
    set_policy(s3, "target", &[("Deny", "local")]);
    mirror(cluster, RUN);
    assert_eq!(readable(), [true, false, false]);

    set_policy(s3, "source", &[("Allow", "*"), ("Deny", "open")]);
    call(s3, "PUT", "/source/slow", bytes(1, 9000));
    interrupt(cluster, RUN, &cluster.mountpoint().join("s3v/target/slow"));
    assert_eq!(readable(), [false; 3], "during the round");
    mirror(cluster, RUN);
    assert_eq!(readable(), [false, true, false]);

    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    call(s3, "PUT", "/source?publicAccessBlock", block);
    mirror(cluster, RUN);
    assert_eq!(readable(), [false; 3]);

    let archive = "run s3v/source s3://store/m --discard-changes";
    mirror(host, archive);
    lose_snapshots(cluster);
    call(s3, "DELETE", "/source?publicAccessBlock", "");
    set_policy(s3, "source", &[("Allow", "*")]);
    let line = format!("{RUN} --discard-changes");
    assert_refused(cluster, &line, "--waive public-access-block,policy");
    assert_eq!(readable(), [false; 3], "without a common snapshot");
    assert_refused(host, archive, "--waive public-access-block,policy");
    mirror(
        host,
        &format!("{archive} --waive public-access-block,policy"),
    );
}

#[test]
fn a_resumed_round_of_a_store_keeps_a_restriction_that_was_lifted_after_its_snapshot() {
    let host @ OwnStore(cluster, s3) = &start("obs");
    let archive = "run s3v/source s3://store/m --keep-for 1d";
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    call(s3, "PUT", "/source?publicAccessBlock", block);
    mirror(host, archive);
    call(s3, "PUT", "/source/payroll", bytes(1, 9000));
    let slow = format!("{archive} --bandwidth 1");
    let running = Running(command(host, &slow).spawn().unwrap());
    let source = cluster.mountpoint().join("s3v/source");
    wait_for(PATIENCE, || match snapshots(&source).len() {
        2 => Ok(()),
        count => Err(format!("{count} snapshots")),
    });
    drop(running);
    call(s3, "DELETE", "/source/payroll", "");
    call(s3, "DELETE", "/source?publicAccessBlock", "");

    let rounds = exiting_with(0, host, archive);
    assert_eq!(rounds.len(), 2, "{rounds:?}");
    for (round, (bucket, is_blocked)) in rounds.iter().zip([("resumed", true), ("last", false)]) {
        let name = round["snapshot"].as_str().unwrap();
        let line = format!("restore s3://store/m s3v/{bucket} --round {name}");
        mirror(host, &line);
        let found = get(s3, &format!("/{bucket}?publicAccessBlock"));
        let has_block = found.contains("<RestrictPublicBuckets>true");
        assert_eq!(has_block, is_blocked, "{bucket}: {found}");
    }
}

#[test]
fn a_resumed_restore_keeps_a_restriction_that_a_later_round_has_lifted() {
    let OwnStore(cluster, s3) = &start("obs");
    let restore = "restore s3v/target s3v/copy";
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    call(s3, "PUT", "/source?publicAccessBlock", block);
    call(s3, "PUT", "/source/payroll", bytes(1, 9000));
    mirror(cluster, RUN);
    interrupt(
        cluster,
        restore,
        &cluster.mountpoint().join("s3v/copy/payroll"),
    );
    call(s3, "DELETE", "/source/payroll", "");
    call(s3, "DELETE", "/source?publicAccessBlock", "");
    mirror(cluster, RUN);

    mirror(cluster, restore);
    assert_eq!(s3.call("GET", "/copy/payroll", b"").status, 200);
    let blocks = ["target", "copy"].map(|bucket| {
        get(s3, &format!("/{bucket}?publicAccessBlock")).contains("<RestrictPublicBuckets>true")
    });
    assert_eq!(blocks, [false, true]);
}

#[test]
fn the_copy_of_an_earlier_round_has_the_restrictions_of_its_time() {
    let OwnStore(cluster, s3) = &start("obs");
    call(s3, "PUT", "/source/payroll", "secret");
    set_policy(s3, "source", &[("Allow", "*"), ("Deny", "payroll")]);
    mirror(cluster, RUN);
    let round = mirror(cluster, RUN);
    call(s3, "DELETE", "/source/payroll", "");
    set_policy(s3, "source", &[("Allow", "*")]);
    mirror(cluster, RUN);

    let name = round["snapshot"].as_str().unwrap();
    mirror(
        cluster,
        &format!("restore s3v/target s3v/copy --round {name}"),
    );
    assert_eq!(get(s3, "/copy/payroll"), "secret");
    let guest = S3::of(cluster, "guest");
    assert_eq!(guest.call("GET", "/copy/payroll", b"").status, 403);
    let policy = get(s3, "/copy?policy");
    assert!(
        policy.contains("Allow") && policy.contains("Deny"),
        "{policy}"
    );
}

#[test]
fn a_restore_after_a_failover_gets_no_looser_settings_than_its_round() {
    let OwnStore(cluster, s3) = &start("obs");
    call(s3, "PUT", "/source/payroll", "secret");
    set_policy(s3, "source", &[("Deny", "private")]);
    mirror(cluster, RUN);
    mirror(cluster, "failover s3v/target");
    call(s3, "DELETE", "/target/payroll", "");
    let restore = "restore s3v/target s3v/copy";
    set_policy(s3, "target", &[("Allow", "*")]);
    assert_refused(cluster, restore, "since its failover");

    set_policy(s3, "target", &[("Allow", "*"), ("Deny", "private")]);
    mirror(cluster, restore);
    assert_eq!(get(s3, "/copy/payroll"), "secret");
    let guest = S3::of(cluster, "guest");
    assert_eq!(guest.call("GET", "/copy/payroll", b"").status, 403);
}

#[test]
fn a_restore_after_a_failover_keeps_the_restrictions_that_the_target_had_of_its_own() {
    let OwnStore(cluster, s3) = &start("obs");
    cluster.sh("bucket create --layout obs s3v/target");
    set_policy(s3, "target", &[("Deny", "payroll")]);
    let block = "<PublicAccessBlockConfiguration><IgnorePublicAcls>true</IgnorePublicAcls></PublicAccessBlockConfiguration>";
    call(s3, "PUT", "/target?publicAccessBlock", block);
    for key in ["open", "payroll"] {
        call(s3, "PUT", &format!("/source/{key}"), key);
    }
    set_policy(s3, "source", &[("Allow", "*")]);
    mirror(cluster, RUN);
    mirror(cluster, "failover s3v/target");
    call(s3, "DELETE", "/target/payroll", "");
    call(s3, "DELETE", "/target?publicAccessBlock", "");
    set_policy(s3, "target", &[("Allow", "*")]);

    mirror(cluster, "restore s3v/target s3v/copy");
    let guest = S3::of(cluster, "guest");
    let statuses = ["/copy/open", "/copy/payroll"].map(|it| guest.call("GET", it, b"").status);
    assert_eq!(statuses, [200, 403]);
    assert!(get(s3, "/copy?publicAccessBlock").contains("<IgnorePublicAcls>true"));
}

#[test]
fn a_key_that_the_source_gets_later_encrypts_the_appends_at_the_target() {
    let OwnStore(cluster, s3) = &start("fso");
    let source = cluster.mountpoint().join("s3v/source");
    script(&source, "seq 30000 >log");
    mirror(cluster, RUN);
    let rule = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
        </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    call(s3, "PUT", "/source?encryption", rule);
    script(&source, "yes confidential | head -c 99000 >>log");
    mirror(cluster, RUN);
    assert_eq!(files_containing(cluster.dir(), "confidential"), [""; 0]);
    script(&source, "cmp log ../target/log");
}

#[test]
fn a_target_that_cannot_hold_a_protection_needs_a_waiver() {
    let OwnStore(cluster, s3) = &start("obs");
    cluster.sh("bucket create -g --layout obs s3v/target");
    call(s3, "PUT", "/source?versioning", VERSIONING);
    for content in ["old", "new"] {
        call(s3, "PUT", "/source/key", content);
    }
    assert_refused(cluster, RUN, "--waive versions");
    assert_eq!(s3.call("GET", "/target/key", b"").status, 404);
    mirror(cluster, &format!("{RUN} --waive versions"));
    assert_eq!(get(s3, "/target/key"), "new");
}

#[test]
fn versions_and_locks_reach_a_cluster_and_a_store_and_return() {
    let host @ OwnStore(cluster, s3) = &start("obs");
    let round = || {
        let sent = mirror(host, RUN)["bytes"].as_u64().unwrap();
        assert_eq!(history(s3, "source"), history(s3, "target"));
        mirror(host, "run s3v/source s3://store/m");
        sent
    };
    call(s3, "PUT", "/source/a", "null");
    round();
    call(s3, "PUT", "/source?versioning", VERSIONING);
    call(s3, "PUT", "/source?object-lock", OBJECT_LOCK);
    let [held, locked, _] = ["1", "22", "333"].map(|it| call(s3, "PUT", "/source/a", it));
    let hold = format!("/source/a?legal-hold&versionId={held}");
    call(s3, "PUT", &hold, HOLD);
    let marker = call(s3, "DELETE", "/source/a", "");
    assert_eq!(round(), 6);

    call(
        s3,
        "PUT",
        &format!("/source/a?retention&versionId={locked}"),
        COMPLIANCE,
    );
    call(s3, "PUT", &hold, HOLD.replace("ON", "OFF"));
    for id in [&held, &marker] {
        call(s3, "DELETE", &format!("/source/a?versionId={id}"), "");
    }
    assert_eq!(round(), 0);
    mirror(host, "restore s3://store/m s3v/restored");
    assert_eq!(history(s3, "source"), history(s3, "restored"));
    mirror(cluster, "failover s3v/target");
    for key in ["/target/a", "/restored/a"] {
        assert_eq!(
            s3.call_with_query("DELETE", (key, &[("versionId", &locked)]), b"")
                .status,
            403,
            "{key}"
        );
        assert_eq!(get(s3, &format!("{key}?versionId={locked}")), "22");
    }

    for content in ["4444", "55555"] {
        call(s3, "PUT", "/target/a", content);
    }
    mirror(cluster, "failback s3v/target s3v/source");
    assert_eq!(get(s3, "/source/a"), "55555");
    assert_eq!(round(), 0);
}

#[test]
fn a_failback_keeps_a_legal_hold_that_was_never_mirrored() {
    let OwnStore(cluster, s3) = &start("obs");
    call(s3, "PUT", "/source?versioning", VERSIONING);
    call(s3, "PUT", "/source?object-lock", OBJECT_LOCK);
    let [held, _] = ["1", "22"].map(|it| call(s3, "PUT", "/source/a", it));
    let hold = format!("/source/a?legal-hold&versionId={held}");
    call(s3, "PUT", &hold, HOLD.replace("ON", "OFF"));
    mirror(cluster, RUN);
    call(s3, "PUT", &hold, HOLD);
    mirror(cluster, "failover s3v/target");
    call(s3, "DELETE", &format!("/target/a?versionId={held}"), "");
    mirror(cluster, "failback s3v/target s3v/source --discard-changes");
    mirror(cluster, RUN);
    for url in [hold.replace("source", "target"), hold] {
        assert!(get(s3, &url).contains(">ON<"), "{url}");
    }
}

#[test]
fn the_files_of_a_filesystem_are_locked_and_released() {
    let OwnStore(cluster, s3) = &start("fso");
    call(s3, "PUT", "/source?object-lock", OBJECT_LOCK);
    for key in ["kept", "dir/released"] {
        call(s3, "PUT", &format!("/source/{key}"), key);
        call(s3, "PUT", &format!("/source/{key}?legal-hold"), HOLD);
    }
    mirror(cluster, RUN);
    call(
        s3,
        "PUT",
        "/source/dir/released?legal-hold",
        HOLD.replace("ON", "OFF"),
    );
    script(&cluster.mountpoint().join("s3v/source"), "mv dir moved");
    mirror(cluster, RUN);
    mirror(cluster, "failover s3v/target");
    assert_eq!(get(s3, "/target/moved/released"), "dir/released");
    call(s3, "DELETE", "/target/moved/released", "");
    assert_eq!(s3.call("DELETE", "/target/kept", b"").status, 403);
}

#[test]
fn neither_s3_nor_a_mount_reads_a_part_of_an_object() {
    let OwnStore(cluster, s3) = &start("obs");
    let file = cluster.mountpoint().join("s3v/target/key");
    call(s3, "PUT", "/source?versioning", VERSIONING);
    call(s3, "PUT", "/source/key", "old");
    mirror(cluster, RUN);
    let complete = history(s3, "source");
    call(s3, "PUT", "/source/key", bytes(1, 24 * MIB));
    drop(start_until(
        cluster,
        &format!("{RUN} --bandwidth 400KiB"),
        &file,
        4,
    ));
    assert_eq!(get(s3, "/target/key"), "old");
    let refusal = std::fs::File::open(&file).unwrap_err();
    assert_eq!(refusal.raw_os_error(), Some(nix::libc::ENODATA));
    mirror(cluster, "failover s3v/target");
    assert_eq!(history(s3, "target"), complete);
    assert_eq!(std::fs::read(file).unwrap(), b"old");
}

#[test]
fn a_more_open_volume_needs_a_waiver() {
    let OwnStore(cluster, _) = &start("obs");
    cluster.sh("volume create closed");
    cluster.sh("bucket create closed/source");
    let line = "run closed/source s3v/target";
    assert_refused(cluster, line, "--waive volume");
    mirror(cluster, &format!("{line} --waive volume"));

    cluster.sh("volume setacl -a user:root:a closed");
    mirror(cluster, "run closed/source missing/target");

    cluster.sh("volume create --user games foreign");
    cluster.sh("bucket create --user games closed/foreign");
    for target in ["foreign/target", "closed/foreign"] {
        assert_refused(
            cluster,
            &format!("run closed/source {target}"),
            "belongs to games",
        );
    }
}

#[test]
fn old_bytes_and_the_stage_stay_closed_after_a_forced_failover() {
    let OwnStore(cluster, s3) = &start("fso");
    let source = cluster.mountpoint().join("s3v/source");
    let target = source.with_file_name("target");
    script(
        &source,
        "mkdir secret-dir; for f in open replaced secret secret-gone secret-dir/a; do echo old >$f; chmod 644 $f; done",
    );
    script(&source, "mkdir bare; echo old >bare/a; chmod 0 bare");
    set_policy(s3, "source", &[("Allow", "*"), ("Deny", "secret*")]);
    mirror(cluster, RUN);
    script(
        &source,
        "for f in new secret secret-dir/a; do seq 9000 >$f; done; chmod 600 new
        mv new replaced; mv secret moved; mv secret-dir dir; rm secret-gone",
    );
    interrupt(cluster, RUN, &target.join("moved"));
    mirror(cluster, "failover s3v/target --force");
    let guest = S3::of(cluster, "guest");
    assert_eq!(get(&guest, "/target/open"), "old\n");
    assert_eq!(get(&guest, "/target/bare/a"), "old\n");
    let staged = run(&target, "sh", &["-ec", "ls -d .ozone-mirror-*/*"]);
    for key in staged.lines().chain(["replaced", "moved", "dir/a"]) {
        assert_eq!(
            guest.call("GET", &format!("/target/{key}"), b"").status,
            403,
            "{key}"
        );
    }
}

#[test]
fn a_resynchronisation_shortens_no_retention() {
    let OwnStore(cluster, s3) = &start("fso");
    call(s3, "PUT", "/source?object-lock", OBJECT_LOCK);
    call(s3, "PUT", "/source/key", "kept");
    call(
        s3,
        "PUT",
        "/source/key?retention",
        COMPLIANCE.replace("COMPLIANCE", "GOVERNANCE"),
    );
    mirror(cluster, RUN);
    lose_snapshots(cluster);
    cluster.sh("key lock /s3v/source/key --no-retention --bypass-governance");
    assert_refused(
        cluster,
        &format!("{RUN} --discard-changes"),
        "has a retention",
    );
    assert!(get(s3, "/target/key?retention").contains("2100"));
}

#[test]
fn the_marker_of_a_directory_goes_after_the_data_of_its_round() {
    let OwnStore(cluster, s3) = &start("obs");
    let volume = cluster.mountpoint().join("s3v");
    for seed in [1, 2] {
        call(s3, "PUT", "/source/dir/", "");
        mirror(cluster, RUN);
        call(s3, "DELETE", "/source/dir/", "");
        call(s3, "PUT", &format!("/source/slow{seed}"), bytes(seed, 9000));
        interrupt(cluster, RUN, &volume.join(format!("target/slow{seed}")));
        assert_eq!(s3.call("GET", "/target/dir/", b"").status, 200);
        mirror(cluster, RUN);
        assert_eq!(s3.call("GET", "/target/dir/", b"").status, 404);
        call(s3, "PUT", "/source?versioning", VERSIONING);
    }

    let [_, newest] = [(); 2].map(|()| call(s3, "PUT", "/source/other/", ""));
    mirror(cluster, RUN);
    call(
        s3,
        "DELETE",
        &format!("/source/other/?versionId={newest}"),
        "",
    );
    mirror(cluster, RUN);
    assert_eq!(history(s3, "source"), history(s3, "target"));
}

#[test]
fn the_predecessor_of_a_skipped_version_is_covered_and_outlasts_its_original() {
    let OwnStore(cluster, s3) = &start("obs --versioning");
    let guest = S3::of(cluster, "guest");
    cluster.sh("bucket create --layout obs --space-quota 1MB s3v/target");
    let keys = ["kept", "expired", "undone"];
    let old = keys.map(|key| {
        format!(
            "{key}?versionId={}",
            call(s3, "PUT", &format!("/source/{key}"), "old")
        )
    });
    script(
        &cluster.mountpoint().join("s3v"),
        "chmod 755 source; chmod 644 source/*",
    );
    mirror(cluster, RUN);
    let new = keys.map(|key| call(s3, "PUT", &format!("/source/{key}"), bytes(1, 2 * MIB)));
    call(s3, "DELETE", &format!("/source/{}", old[1]), "");
    let statuses = || keys.map(|key| s3.call("GET", &format!("/target/{key}"), b"").status);
    for _ in 0..2 {
        exiting_with(3, cluster, RUN);
        assert_eq!(statuses(), [404; 3]);
        let readers = old
            .each_ref()
            .map(|it| [s3, &guest].map(|user| get(user, &format!("/target/{it}")) == "old"));
        assert_eq!(readers, [[true, true], [true, false], [true, true]]);
    }
    call(
        s3,
        "DELETE",
        &format!("/source/undone?versionId={}", new[2]),
        "",
    );
    exiting_with(3, cluster, RUN);
    assert_eq!(statuses(), [404, 404, 200]);

    cluster.sh("bucket clrquota s3v/target --space-quota");
    mirror(cluster, RUN);
    mirror(cluster, "verify s3v/source s3v/target");
    mirror(cluster, "failover s3v/target");
    call(s3, "DELETE", &format!("/target/{}", old[1]), "");
    assert_eq!(history(s3, "source"), history(s3, "target"));
}
