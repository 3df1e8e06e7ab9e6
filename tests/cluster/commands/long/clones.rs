//! The long tests of [`crate::clones`].

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use ozone_tests::blocks::{self, BlockLocation};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::s3::Gateway;
use ozone_tests::shell::run;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, http};

const HANG: Duration = Duration::from_secs(120);
const LARGE: u64 = 2 << 20;

fn script(dir: &Path, lines: &str) -> String {
    run(dir, "sh", &["-ec", lines])
}

fn with_quick_deletion() -> Cluster {
    let sets = [
        "ozone.block.deleting.service.interval=200ms",
        "ozone.snapshot.deleting.service.interval=200ms",
        "ozone.om.freed.block.grace=0s",
    ];
    Cluster::start(ClusterOptions {
        sets: sets.map(str::to_owned).to_vec(),
        ..ClusterOptions::default()
    })
}

fn await_fewer_bytes(cluster: &Cluster, limit: u64) {
    wait_for(HANG, || {
        let used = blocks::used(&cluster.dir().join("datanode-1/data"));
        (used < limit)
            .then_some(())
            .ok_or(format!("blocks take {used} bytes"))
    });
}

#[test]
fn a_clone_shares_all_blocks_and_outlives_its_source() {
    let mut cluster = with_quick_deletion();
    let (source, clone) = (
        cluster.bucket("vol", "data"),
        cluster.mountpoint().join("vol/clone"),
    );
    for (seed, name) in (0..).zip(["kept", "dropped"]) {
        write_durably(&source.join(name), &bytes(seed, LARGE as usize)).unwrap();
    }
    let sparse = fs::File::create(source.join("sparse")).unwrap();
    (0..40).for_each(|at| sparse.write_all_at(b"piece", at << 16).unwrap());
    drop(sparse);
    script(
        &source,
        "mkdir -p a/b empty gone; echo small > a/small; echo old > edited; ln a/small a/b/two; ln a/small three; ln -s a/small link
         mkfifo pipe; chmod 2750 a; setfattr -n user.note -v kept . a kept; setfacl -m u:0:r a/small; touch gone/file",
    );
    cluster.succeed(&["fs", "-rm", "-r", "-skipTrash", "/vol/data/gone"]);
    cluster.sh("snapshot create vol/data base");
    let before = capture(&source);
    script(
        &source,
        "echo new | tee edited later; mv a moved; sync edited .",
    );
    assert!(!clone.exists());

    cluster.sh("bucket clone vol/data base vol/clone");
    assert_same(&before, &capture(&clone), "the clone");
    let blocks_of = |key: &str| {
        Vec::from_iter(
            BlockLocation::parse_all(&cluster.sh(&format!("key info vol/{key}")))
                .iter()
                .map(BlockLocation::path),
        )
    };
    for key in ["kept", "three", "sparse"] {
        let shared = blocks_of(&format!("clone/{key}"));
        assert!(!shared.is_empty(), "{key} is inline");
        assert_eq!(shared, blocks_of(&format!("data/{key}")), "{key}");
    }
    assert!(
        cluster
            .sh_refused("bucket clone vol/data base vol/clone")
            .contains("BUCKET_ALREADY_EXISTS")
    );
    script(&clone, "echo more >> three; rm dropped; sync three .");
    assert_eq!(
        script(&clone, "cat a/b/two ../data/three"),
        "small\nmore\nsmall\n"
    );

    let written = capture(&clone);
    cluster.sh("snapshot delete vol/data base");
    cluster.sh("bucket delete -r -y vol/data");
    await_fewer_bytes(&cluster, LARGE * 3 / 2);
    cluster.succeed(&["admin", "compact", "/"]);
    cluster.kill9();
    cluster.restart();
    assert_same(&written, &capture(&clone), "without the source");
    cluster.sh("bucket delete -r -y vol/clone");
    await_fewer_bytes(&cluster, LARGE / 2);
}

#[test]
fn a_clone_that_exceeds_its_quota_leaves_nothing() {
    let cluster = with_quick_deletion();
    cluster.sh("volume create vol");
    for layout in ["fso", "obs"] {
        cluster.sh(&format!("bucket create --layout {layout} vol/{layout}"));
        let source = cluster.mountpoint().join("vol").join(layout);
        script(
            &source,
            &format!("mkdir a; head -c {LARGE} /dev/urandom > a/large; touch b c d e f"),
        );
        cluster.sh(&format!("snapshot create vol/{layout} base"));
        let refusal = cluster.sh_refused(&format!(
            "bucket clone vol/{layout} base vol/clone --namespace-quota 4"
        ));
        assert!(
            refusal.contains("namespace quota") && refusal.contains("--namespace-quota"),
            "{refusal}"
        );
        cluster.sh(&format!("bucket create --layout {layout} vol/clone"));
        assert_eq!(script(&source, "ls -A ../clone; rmdir ../clone"), "");
        cluster.sh(&format!("snapshot delete vol/{layout} base"));
        cluster.sh(&format!("bucket delete -r -y vol/{layout}"));
    }
    cluster.sh("volume delete vol");
    await_fewer_bytes(&cluster, LARGE / 2);
}

#[test]
fn an_unfinished_clone_is_hidden_can_be_cancelled_and_survives_a_kill() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let (source, volume) = (
        daemons.bucket("s3v", "data"),
        daemons.mountpoint().join("s3v"),
    );
    daemons.start_one(Daemon::Recon);
    let gateway = Gateway::start(&daemons, "root");
    // The clone waits for the packing of the file, which needs the datanode.
    daemons.kill9(Daemon::Datanode(1));
    write_durably(&source.join("file"), b"inline").unwrap();
    daemons.succeed(&["sh", "snapshot", "create", "s3v/data", "base"]);
    for target in ["s3v/clone", "s3v/clone", "s3v/cancelled"] {
        daemons.succeed(&[
            "sh",
            "bucket",
            "clone",
            "s3v/data",
            "base",
            target,
            "--no-wait",
        ]);
    }
    for (line, refusal) in [
        ("sh bucket info s3v/clone", "BUCKET_NOT_FOUND"),
        ("sh key list s3v/clone", "BUCKET_NOT_FOUND"),
        ("sh bucket create s3v/clone", "unfinished clone"),
        ("sh snapshot delete s3v/data base", "held"),
    ] {
        let output = daemons.ozone(&Vec::from_iter(line.split(' ')));
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(refusal),
            "{line}: {output:?}"
        );
    }
    assert!(
        daemons
            .succeed(&["sh", "bucket", "list", "s3v", "--length", "1"])
            .contains("\"data\"")
    );
    assert_eq!(script(&volume, "test ! -e clone; ls"), "data\n");
    assert_eq!(gateway.s3.call("GET", "/", b"").element("Name"), "data");
    assert_eq!(
        gateway.s3.call("PUT", "/clone/key", b"").code(),
        "NoSuchBucket"
    );
    fs::create_dir(volume.join("later")).unwrap();
    let listed = wait_for(HANG, || {
        let (_, body) = http::get(daemons.http_port(Daemon::Recon), "/api/v1/buckets")?;
        body.contains("later").then(|| body.clone()).ok_or(body)
    });
    assert!(!listed.contains("clone"), "{listed}");

    daemons.succeed(&["sh", "bucket", "delete", "s3v/cancelled"]);
    daemons.kill9(Daemon::Om);
    daemons.start_one(Daemon::Datanode(1));
    daemons.start_one(Daemon::Om);
    assert_eq!(
        wait_for(HANG, || fs::read(volume.join("clone/file"))
            .map_err(|it| it.to_string())),
        b"inline"
    );
    wait_for(HANG, || {
        fs::create_dir(volume.join("cancelled")).map_err(|it| it.to_string())
    });
    daemons.succeed(&["sh", "snapshot", "delete", "s3v/data", "base"]);
}
