//! An upload whose client or gateway is killed creates no key, and its blocks are freed on the datanode.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use ozone_tests::blocks;
use ozone_tests::content::bytes;
use ozone_tests::s3::{Request, S3};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, erasure};

const MIB: u64 = 1 << 20;
/// Bytes written by the readiness probe, which may stay allocated while the cluster runs.
const PROBE_BYTES: u64 = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(90);
/// Size of the uploaded file, in bytes.
const SIZE: usize = 64 << 20;

struct Fixture {
    pub(crate) cluster: Cluster,
    pub(crate) s3: S3,
    file: PathBuf,
}

fn setup() -> Fixture {
    let sets = [
        "ozone.block.deleting.service.interval=300ms",
        "ozone.om.freed.block.grace=500ms",
    ];
    let cluster = Cluster::start(ClusterOptions {
        sets: sets.map(str::to_owned).to_vec(),
        ..ClusterOptions::default()
    });
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    let file = cluster.scratch().join("file");
    fs::write(&file, bytes(1, SIZE)).unwrap();
    Fixture { cluster, s3, file }
}

impl Fixture {
    /// Returns the bytes of one copy. Stripes count for 5/9 of their content.
    fn used(&self) -> u64 {
        let on = |n| blocks::used(&self.cluster.dir().join(format!("datanode-{n}/data")));
        match erasure::is_default() {
            true => (1..=erasure::DATANODES).map(on).sum::<u64>() / 3,
            false => on(1),
        }
    }

    /// Builds an rclone upload, as a single PUT or in 16 MiB parts. It is throttled so that it can be killed midway.
    fn sender(&self, parts: bool) -> Command {
        let mut command = self.s3.rclone_command();
        let cutoff = if parts { "16M" } else { "1G" };
        command
            .args(["copyto", self.file.to_str().unwrap(), "s3:bucket/key"])
            .args(["--low-level-retries", "1"])
            .args(["--bwlimit", "4M", "--s3-upload-cutoff", cutoff])
            .args(["--s3-chunk-size", "16M", "--s3-upload-concurrency", "1"]);
        command
    }

    /// Starts a client, and kills it once the datanode stores `bytes`.
    fn kill_when_used(&self, mut sender: Command, bytes: u64) {
        let mut child = sender.spawn().expect("rclone: run scripts/setup.sh");
        wait_for(TIMEOUT, || {
            let ended = child.try_wait().unwrap();
            assert!(
                ended.is_none(),
                "the client exited before the kill: {ended:?}"
            );
            match self.used() {
                used if used >= bytes => Ok(()),
                used => Err(format!("{used} bytes were written")),
            }
        });
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[track_caller]
    fn assert_no_key(&self) {
        let response = self.s3.call("GET", "/bucket/key", b"");
        assert_eq!((response.status, response.code()), (404, "NoSuchKey"));
        let listed = self.s3.call("GET", "/bucket", b"");
        assert!(!listed.text.contains("<Contents>"), "{}", listed.text);
    }

    fn wait_until_blocks_freed(&self) {
        wait_for(TIMEOUT, || match self.used() {
            used if used <= PROBE_BYTES => Ok(()),
            used => Err(format!("blocks use {used} bytes")),
        });
    }

    /// Returns the id of the only multipart upload, or an empty string.
    fn upload(&self) -> String {
        let listed = self
            .s3
            .call_with_query("GET", ("/bucket", &[("uploads", "")]), b"");
        assert_eq!(listed.status, 200, "{}", listed.text);
        listed.element("UploadId").to_owned()
    }
}

#[test]
fn killing_the_client_during_a_put_leaks_nothing() {
    let fixture = setup();
    fixture.kill_when_used(fixture.sender(false), 8 * MIB);
    fixture.assert_no_key();
    fixture.wait_until_blocks_freed();
    fixture.assert_no_key();
    // The key can still be written.
    assert_eq!(fixture.s3.call("PUT", "/bucket/key", b"whole").status, 200);
}

#[test]
fn abandoned_parts_are_freed_on_abort() {
    let fixture = setup();
    // One part is complete and another is in flight.
    fixture.kill_when_used(fixture.sender(true), 20 * MIB);
    fixture.assert_no_key();
    let id = fixture.upload();
    let of = ("/bucket/key", &[("uploadId", id.as_str())][..]);
    // The in-flight part is freed automatically. Acknowledged parts stay until the abort.
    wait_for(TIMEOUT, || {
        let parts = fixture.s3.call_with_query("GET", of, b"");
        assert_eq!(parts.element("PartNumber"), "1", "{}", parts.text);
        // The gateway may have received all of the second part.
        let count = parts.text.matches("<Part>").count() as u64;
        assert!((1..=2).contains(&count), "{}", parts.text);
        let used = fixture.used();
        let part = 16 * MIB * if erasure::is_default() { 5 } else { 9 } / 9;
        assert!(used >= part, "a part that was acknowledged is gone");
        match (count * part..=count * 16 * MIB + PROBE_BYTES).contains(&used) {
            true => Ok(()),
            false => Err(format!("blocks of {count} parts take {used} bytes")),
        }
    });
    assert_eq!(fixture.s3.call_with_query("DELETE", of, b"").status, 204);
    fixture.wait_until_blocks_freed();
    fixture.assert_no_key();
}

#[test]
fn abandoned_parts_are_freed_on_expiry() {
    let mut fixture = setup();
    fixture.kill_when_used(fixture.sender(true), 20 * MIB);
    assert_ne!(fixture.upload(), "");
    fixture.cluster.set("ozone.om.open.mpu.expire.threshold=1s");
    fixture
        .cluster
        .set("ozone.om.open.mpu.cleanup.service.interval=500ms");
    fixture.cluster.stop();
    fixture.cluster.restart();
    fixture.s3.update_endpoint(&fixture.cluster);
    fixture.wait_until_blocks_freed();
    fixture.assert_no_key();
    assert_eq!(fixture.upload(), "");
}

#[test]
fn killing_the_gateway_during_a_put_leaks_nothing() {
    let mut fixture = setup();
    let mut child = fixture.sender(false).spawn().unwrap();
    wait_for(TIMEOUT, || match fixture.used() {
        used if used >= 8 * MIB => Ok(()),
        used => Err(format!("{used} bytes were written")),
    });
    fixture.cluster.kill9();
    assert!(
        !child.wait().unwrap().success(),
        "the upload succeeded despite the kill"
    );
    fixture.cluster.restart();
    fixture.s3.update_endpoint(&fixture.cluster);
    fixture.assert_no_key();
    // The blocks belong to the killed gateway's session until it expires.
    fixture.wait_until_blocks_freed();
    fixture.assert_no_key();
}

#[test]
fn an_upload_rejected_after_its_body_leaks_no_blocks() {
    let fixture = setup();
    let content = bytes(2, 5 << 20);
    let mut wrong = Request {
        method: "PUT",
        path: "/bucket/key".to_owned(),
        body: content.clone(),
        ..Request::default()
    };
    fixture.s3.sign(&mut wrong);
    wrong.body[(5 << 20) - 1] ^= 1;
    let response = fixture.s3.send(&wrong);
    let refused = (response.status, response.code());
    assert_eq!(refused, (400, "XAmzContentSHA256Mismatch"));
    // The precondition is evaluated after the whole body has arrived.
    let mut conditional = Request {
        method: "PUT",
        path: "/bucket/key".to_owned(),
        body: content,
        headers: vec![("if-match".to_owned(), "\"none\"".to_owned())],
        ..Request::default()
    };
    fixture.s3.sign(&mut conditional);
    assert!((400..500).contains(&fixture.s3.send(&conditional).status));
    fixture.assert_no_key();
    fixture.wait_until_blocks_freed();
}

#[test]
fn a_put_is_atomic_when_the_client_disconnects_early() {
    let fixture = setup();
    let sizes = [5, 16 << 10, (16 << 10) + 1, 3 << 20];
    let key = |size: usize| format!("/bucket/key-{size}");
    for size in sizes {
        let content = bytes(size as u64, size);
        let mut request = Request {
            method: "PUT",
            path: key(size),
            body: content.clone(),
            ..Request::default()
        };
        fixture.s3.sign(&mut request);
        fixture.s3.send_and_disconnect(&request);
        let response = fixture.s3.call("GET", &request.path, b"");
        match response.status {
            200 => assert!(response.body == content, "a part of {size} bytes"),
            _ => assert_eq!(response.code(), "NoSuchKey"),
        }
    }
    // Delete repeatedly, because an in-flight commit may land late.
    wait_for(TIMEOUT, || {
        for size in sizes {
            assert_eq!(fixture.s3.call("DELETE", &key(size), b"").status, 204);
        }
        match fixture.used() {
            used if used <= PROBE_BYTES => Ok(()),
            used => Err(format!("blocks use {used} bytes")),
        }
    });
}
