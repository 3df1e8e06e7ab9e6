//! Bucket links through every interface.

use std::fs;

use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions, ozone_fs};

#[test]
fn link_info_matches_apache_ozone() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("bucket create {vol}/source"));
    cluster.sh(&format!("bucket link {vol}/source {vol}/link"));
    let info = cluster.sh(&format!("bucket info {vol}/link"));
    for field in [
        &*format!(r#""volumeName" : "{vol}""#),
        r#""name" : "link""#,
        &format!(r#""sourceVolume" : "{vol}""#),
        r#""sourceBucket" : "source""#,
        r#""creationTime""#,
        r#""modificationTime""#,
        r#""link" : true"#,
    ] {
        assert!(info.contains(field), "{field}: {info}");
    }
    assert!(!info.contains("metadata"), "{info}");
    assert!(
        cluster
            .sh(&format!("bucket list {vol}"))
            .contains(r#""name" : "link""#)
    );
    let mount = cluster.mountpoint();
    let target = fs::read_link(mount.join(format!("{vol}/link"))).unwrap();
    assert_eq!(target.to_str(), Some(&*format!("../{vol}/source")));
    for line in [
        format!("bucket link {vol}/other {vol}/link"),
        format!("bucket create {vol}/link"),
    ] {
        assert!(
            cluster.sh_refused(&line).contains("BUCKET_ALREADY_EXISTS"),
            "{line}"
        );
    }
    let taken = cluster.sh_refused(&format!("bucket link {vol}/link {vol}/source"));
    assert!(taken.contains("BUCKET_ALREADY_EXISTS"), "{taken}");
    let bad = cluster.sh_refused(&format!("bucket link {vol}/source {vol}/Bad_Name"));
    assert!(bad.contains("INVALID_BUCKET_NAME"), "{bad}");
    fs::remove_file(mount.join(format!("{vol}/link"))).unwrap();
    assert!(
        cluster
            .sh_refused(&format!("bucket info {vol}/link"))
            .contains("BUCKET_NOT_FOUND")
    );
    cluster.sh(&format!("bucket info {vol}/source"));
}

#[test]
fn snapshot_reads_follow_the_current_link_target() {
    let cluster = Cluster::shared();
    let [data, link] = ["data", "link"].map(|name| cluster.unique(name));
    cluster.sh(&format!("volume create {data}"));
    let s3 = S3::of(&cluster, "root");
    for bucket in ["aaa", "bbb"] {
        cluster.sh(&format!("bucket create -l fso {data}/{bucket}"));
        let file = cluster.mountpoint().join(&data).join(bucket).join("f");
        fs::write(file, bucket).unwrap();
    }
    cluster.sh(&format!("bucket link {data}/aaa s3v/{link}"));
    cluster.sh(&format!("snapshot create {data}/aaa s01"));
    cluster.sh(&format!("snapshot create {data}/bbb s01"));
    for bucket in ["aaa", "bbb"] {
        cluster.sh(&format!("bucket delete s3v/{link}"));
        cluster.sh(&format!("bucket link {data}/{bucket} s3v/{link}"));
        // This link is newer than the snapshots, so their checkpoints do not contain it.
        let new = cluster.unique(&format!("new-{bucket}"));
        cluster.sh(&format!("bucket link {data}/{bucket} s3v/{new}"));
        for link in [&link, &new] {
            let got = s3.call("GET", &format!("/{link}/.snapshot/s01/f"), b"");
            assert_eq!(got.body, bucket.as_bytes(), "{link}");
            let key = format!("s3v/{link}/.snapshot/s01/f");
            assert_eq!(cluster.sh(&format!("key cat {key}")), bucket);
            let printed = ozone_fs::ok(&cluster, &["-cat", &format!("/{key}")]);
            assert_eq!(printed, bucket);
            let info = cluster.sh(&format!("key info {key}"));
            assert!(info.contains(link) && info.contains("s3v"), "{info}");
        }
    }
}

#[test]
fn a_link_cycle_does_not_break_traversal_and_can_be_removed() {
    let cluster = Cluster::start(ClusterOptions::default());
    cluster.sh("volume create vol");
    cluster.sh("bucket create -l fso vol/bucket");
    cluster.sh("bucket create -l obs vol/objects");
    cluster.sh("bucket link vol/lna vol/lnb");
    cluster.sh("bucket link vol/lnb vol/lna");
    fs::write(cluster.mountpoint().join("vol/bucket/f"), "12345").unwrap();
    let sum = ozone_fs::ok(&cluster, &["-count", "/vol"]);
    let words: Vec<_> = sum.split_whitespace().collect();
    assert_eq!((words[1], words[2]), ("1", "5"), "{sum}");
    assert_eq!(ozone_fs::ok(&cluster, &["-expunge", "-immediate"]), "");
    let all = ozone_fs::fs_with(&cluster, &["-ls", "-R", "-C", "/vol"], b"");
    let (paths, stderr) = (
        String::from_utf8(all.stdout).unwrap(),
        String::from_utf8(all.stderr).unwrap(),
    );
    assert!(paths.contains("/vol/bucket/f\n"), "{paths}");
    assert!(
        paths.contains("/vol/objects\n") && stderr.contains("OBJECT_STORE"),
        "{paths}{stderr}"
    );
    cluster.sh("bucket delete vol/lna");
    fs::remove_file(cluster.mountpoint().join("vol/lnb")).unwrap();
    assert!(!cluster.sh("bucket list vol").contains("ln"));
}
