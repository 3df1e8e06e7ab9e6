//! Mirrors in MinIO.

use std::fs;
use std::io::read_to_string;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ozone_tests::content::bytes;
use ozone_tests::minio::Minio;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use super::{MIB, MOVES};
use crate::mirrors::{
    Host, PATIENCE, Running, TREE, assert_equal, assert_refused, command, interrupt, mirror,
    script, snapshots,
};

const RUN: &str = "run vol/source s3://backup/m";

/// A cluster with the bucket `vol/source`, and a store.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) minio: Minio,
    source: PathBuf,
}

impl Host for Site {
    fn program(&self) -> Command {
        let mut command = self.cluster.program();
        command.envs(self.minio.env());
        command
    }
}

impl Site {
    pub(super) fn with(minio: Minio) -> Self {
        let cluster = Cluster::start(ClusterOptions::default());
        Self {
            source: cluster.bucket("vol", "source"),
            cluster,
            minio,
        }
    }

    fn restore(&self, bucket: &str) -> PathBuf {
        mirror(self, &format!("restore s3://backup/m vol/{bucket}"));
        self.source.with_file_name(bucket)
    }

    fn assert_restores(&self, bucket: &str) {
        assert_equal(&self.source, &self.restore(bucket), bucket);
    }

    /// Returns the bytes of the first round.
    fn send(&self) -> usize {
        mirror(self, RUN)["bytes"].as_u64().unwrap() as usize
    }

    /// Returns one element of each object in the store.
    fn listed(&self, element: &str) -> Vec<String> {
        let text = self.minio.s3.call("GET", "/backup", b"").text;
        text.split(&format!("<{element}>"))
            .skip(1)
            .map(|it| it.split('<').next().unwrap().to_owned())
            .collect()
    }

    pub(super) fn put(&self, key: &str, content: &[u8]) {
        assert_eq!(
            self.minio
                .s3
                .call("PUT", &format!("/backup/{key}"), content)
                .status,
            200
        );
    }
}

fn write(dir: &Path, name: &str, seed: u64, size: usize) {
    fs::write(dir.join(name), bytes(seed, size)).unwrap();
}

#[test]
fn rounds_over_https_send_only_changes_and_restore_equal_trees() {
    let site = Site::with(Minio::start_with_tls());
    let source = &site.source;
    script(source, TREE);
    script(
        source,
        r#"echo odd >"$(printf ' %%2F\n\377?#')"; setfacl -m u:0:r,d:g:0:rx a; touch -d 2001-02-03 a/b"#,
    );
    write(source, "large", 1, 6 * MIB);
    assert!(site.send() < 7 * MIB, "holes are not sent");
    site.assert_restores("first");

    script(source, MOVES);
    assert_eq!([site.send(), site.send()], [0, 0]);
    script(
        source,
        "mv large b; printf x | dd of=b/large bs=1 seek=2000000 conv=notrunc",
    );
    assert_eq!(site.send(), MIB);
    script(
        source,
        "fallocate -p -l 1100K b/large; truncate -s 3500K b/large; : >one; echo more >>link",
    );
    site.send();
    script(source, "truncate -s 5M b/large one; rm link");
    site.send();
    site.assert_restores("second");
    assert_eq!(snapshots(source).len(), 1);

    let untrusted = command(&site, RUN)
        .env_remove("AWS_CA_BUNDLE")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&untrusted.stderr).contains("certificate"),
        "{untrusted:?}"
    );
}

#[test]
fn one_of_two_mirrors_is_fenced_and_a_killed_round_or_restore_resumes() {
    let site = Site::with(Minio::start());
    script(&site.source, TREE);
    site.send();
    let before = capture(&site.source);
    script(&site.source, MOVES);
    write(&site.source, "large", 1, 40 * MIB);

    let start = || {
        Running(
            command(&site, &format!("{RUN} --bandwidth 512KiB"))
                .stderr(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    };
    let first = start();
    wait_for(PATIENCE, || {
        let has_chunk = site
            .listed("Size")
            .iter()
            .filter(|it| it.parse::<usize>().unwrap() >= MIB)
            .count()
            > 1;
        has_chunk
            .then_some(())
            .ok_or("no pack follows a checkpoint".to_owned())
    });
    assert_eq!(mirror(&site, "status s3://backup/m")["phase"], "RECEIVING");
    let mut both = [first, start()];
    let ended = wait_for(PATIENCE, || {
        both.iter_mut()
            .position(|it| it.0.try_wait().unwrap().is_some())
            .ok_or("both run".to_owned())
    });
    let error = read_to_string(both[ended].0.stderr.take().unwrap()).unwrap();
    assert!(error.contains("taken over"), "{error}");
    drop(both);

    assert_same(&before, &capture(&site.restore("during")), "after the kill");
    // One of these belongs to the killed mirror.
    let unrecorded = [2, 3].map(|epoch| format!("m/packs/{epoch:08}ffffffff"));
    unrecorded.iter().for_each(|key| site.put(key, b"garbage"));
    assert!((1..40 * MIB).contains(&site.send()));
    interrupt(
        &site,
        "restore s3://backup/m vol/after",
        &site.source.with_file_name("after").join("large"),
    );
    site.assert_restores("after");
    assert!(
        unrecorded
            .iter()
            .any(|key| !site.listed("Key").contains(key))
    );
}

#[test]
fn garbage_is_bounded_while_the_rest_of_its_packs_survives() {
    let site = Site::with(Minio::start());
    script(
        &site.source,
        "mkdir many; cd many; for i in $(seq 1200); do echo $i >$i; done",
    );
    write(&site.source, "dense", 9, MIB);
    for round in 1..=6 {
        mirror(&site, &format!("{RUN} --keep-for 0s"));
        let stored: usize = site
            .listed("Size")
            .iter()
            .map(|it| it.parse::<usize>().unwrap())
            .sum();
        assert!(stored < 15 * MIB, "{stored} bytes in round {round}");
        write(&site.source, "new", round, 4 * MIB);
        script(
            &site.source,
            &format!(
                "mv new replaced; echo >kept{round}; rm many/*{round}{round}; mv many/*0{round} ."
            ),
        );
    }
    site.send();
    site.assert_restores("copy");
}

#[test]
fn kept_rounds_outlast_an_attack_and_collections_until_they_expire() {
    let site = Site::with(Minio::start());
    script(&site.source, TREE);
    write(&site.source, "large", 1, 6 * MIB);
    let good = capture(&site.source);
    assert_refused(&site, &format!("{RUN} --keep-for 7"), "not a duration");
    // A new mirror keeps its rounds without an option.
    let first = mirror(&site, RUN);
    let part = site.source.with_file_name("resumed").join("large");
    interrupt(&site, "restore s3://backup/m vol/resumed", &part);

    script(&site.source, "rm large; echo ransom >one");
    assert!(
        site.send() > "ransom\n".len(),
        "a collection moves the other files"
    );
    write(&site.source, "junk", 2, 6 * MIB);
    site.send();
    script(&site.source, "rm junk");
    site.send();
    let status = mirror(&site, "status s3://backup/m");
    assert_eq!(status["earlier"][0]["snapshot"], first["snapshot"]);
    let round = format!("--round {}", first["snapshot"].as_str().unwrap());
    mirror(&site, &format!("restore s3://backup/m vol/named {round}"));
    for copy in [site.source.with_file_name("named"), site.restore("resumed")] {
        assert_same(&good, &capture(&copy), "before the attack");
    }

    mirror(&site, &format!("{RUN} --keep-for 0s"));
    let sizes = site.listed("Size").into_iter();
    assert!(sizes.map(|it| it.parse::<usize>().unwrap()).sum::<usize>() < MIB);
    let expired = format!("restore s3://backup/m vol/last {round}");
    assert_refused(&site, &expired, "no such round");
    site.assert_restores("last");
}

#[test]
fn a_foreign_or_damaged_prefix_is_refused_unchanged_and_an_outdated_one_is_used() {
    let site = Site::with(Minio::start());
    write(&site.source, "file", 1, 50_000);
    site.put("foreign/object", b"data");
    site.put("m/", b"");
    site.send();
    let older = site
        .minio
        .s3
        .call("GET", "/backup/m/ozone-mirror", b"")
        .body;
    site.send();
    site.put("m/ozone-mirror", &older);
    let (other, before) = (site.cluster.bucket("vol", "other"), site.listed("ETag"));
    assert_refused(&site, "run vol/other s3://backup/foreign", "has other data");
    assert_refused(&site, "run vol/other s3://backup/m", "from /vol/source");

    assert_refused(
        &site,
        "restore s3://backup/foreign vol/copy",
        "no complete round",
    );
    assert_refused(&site, "restore s3://backup/m vol/source", "has other data");
    assert_eq!((site.listed("ETag"), snapshots(&other).len()), (before, 0));
    assert_eq!(site.send(), 0, "the older manifest has equal content");

    for key in ["m/ozone-mirror", "m/packs/0000000100000000"] {
        let intact = site
            .minio
            .s3
            .call("GET", &format!("/backup/{key}"), b"")
            .body;
        let mut damaged = intact.clone();
        damaged[100] ^= 1;
        site.put(key, &damaged);
        assert_refused(&site, "restore s3://backup/m vol/copy", "wrong checksum");
        site.put(key, &intact);
    }
    site.assert_restores("copy");
}

#[test]
fn a_restored_file_sends_only_the_chunks_that_the_restore_has_changed() {
    let site = Site::with(Minio::start());
    write(&site.source, "image", 1, 12 * MIB);
    site.cluster.sh("snapshot create vol/source good");
    script(
        &site.source,
        "printf x | dd of=image bs=1 seek=2000000 conv=notrunc; fallocate -p -o 5M -l 1M image; seq 400000 >>image",
    );
    site.send();
    site.cluster.sh("snapshot restore vol/source good");
    assert_eq!(site.send(), 2 * MIB);
    site.assert_restores("first");

    // The collection of this garbage must keep the inherited chunks.
    write(&site.source, "garbage", 2, 30 * MIB);
    site.send();
    script(&site.source, "rm garbage");
    site.send();
    site.assert_restores("second");
}
