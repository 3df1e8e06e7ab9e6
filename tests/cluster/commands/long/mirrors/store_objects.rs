//! S3 objects that are imported from a store, or mirrored to one.

use std::fs;
use std::process::Command;

use ozone_tests::content::{bytes, files_containing};
use ozone_tests::minio::Minio;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

use super::MIB;
use super::stores::Site;
use crate::mirrors::{Host, assert_equal, assert_refused, interrupt, mirror, script};

fn get(s3: &S3, path: &str) -> Vec<u8> {
    let reply = s3.call("GET", path, b"");
    assert_eq!(reply.status, 200, "{path}: {}", reply.text);
    reply.body
}

#[test]
fn objects_keep_their_attributes_through_an_import_and_a_mirror() {
    let site = Site::with(Minio::start());
    let (s3, large) = (S3::of(&site.cluster, "root"), bytes(1, 5 * MIB));
    let objects = [
        ("large", &large[..]),
        ("dir/a%20b%2B%25%C3%A9%3F", b"odd"),
        ("marker/", b""),
        ("empty", b""),
    ];
    for (key, content) in objects {
        site.put(&format!("plain/{key}"), content);
    }
    site.put("plain-neighbour", b"outside");
    let headers = [
        ("content-type", "text/x-note"),
        ("x-amz-meta-colour", "blue"),
        ("x-amz-tagging", "team=red"),
    ];
    let put =
        site.minio
            .s3
            .call_with_headers(("PUT", "/backup/plain/note", &[]), &headers, b"text");

    let import = "import s3://backup/plain s3v/imported --waive hidden-keys";
    interrupt(
        &site,
        import,
        &site.cluster.mountpoint().join("s3v/imported/large"),
    );
    assert_eq!(mirror(&site, import)["entries"], 5);
    mirror(&site, "run s3v/imported s3://backup/m");
    mirror(&site, "restore s3://backup/m s3v/restored");
    for (key, content) in objects {
        assert!(get(&s3, &format!("/restored/{key}")) == content, "{key}");
    }
    let note = s3.call("GET", "/restored/note", b"");
    let found = ["content-type", "x-amz-meta-colour", "etag"].map(|it| note.header(it));
    assert_eq!(
        found,
        [Some("text/x-note"), Some("blue"), put.header("ETag")]
    );
    let tags = s3.call_with_query("GET", ("/restored/note", &[("tagging", "")]), b"");
    assert_eq!(
        [tags.element("Key"), tags.element("Value")],
        ["team", "red"]
    );
}

#[test]
fn encrypted_files_leave_only_with_consent_and_return_encrypted() {
    let site = Site::with(Minio::start());
    let s3 = S3::of(&site.cluster, "root");
    assert_eq!(s3.call("PUT", "/single", b"").status, 200);
    site.cluster.sh("bucket create -g s3v/gdpr");
    let secret = "confidential text ".repeat(5000);
    for (bucket, headers) in [
        ("single", &[("x-amz-server-side-encryption", "AES256")][..]),
        ("gdpr", &[]),
    ] {
        let put = s3.call_with_headers(
            ("PUT", &format!("/{bucket}/key"), &[]),
            headers,
            secret.as_bytes(),
        );
        assert_eq!(put.status, 200, "{}", put.text);
        let run = format!("run s3v/{bucket} s3://backup/{bucket}");
        assert_refused(&site, &run, "--decrypt");
        assert!(
            !site
                .minio
                .s3
                .call("GET", "/backup", b"")
                .text
                .contains(&format!("{bucket}/packs"))
        );
        assert!(
            !site
                .cluster
                .sh(&format!("snapshot list s3v/{bucket}"))
                .contains("mirror-")
        );
        mirror(&site, &format!("{run} --decrypt"));
        mirror(
            &site,
            &format!("restore s3://backup/{bucket} s3v/{bucket}2"),
        );
        assert!(get(&s3, &format!("/{bucket}2/key")) == secret.as_bytes());
    }
    assert_eq!(
        files_containing(site.cluster.dir(), "confidential text"),
        [""; 0]
    );
}

/// A cluster whose own gateway is the store. Unlike MinIO, that accepts any key.
pub(super) struct OwnStore(pub(super) Cluster, pub(super) S3);

impl Host for OwnStore {
    fn program(&self) -> Command {
        let (mut command, s3) = (self.0.program(), &self.1);
        command
            .env("AWS_ENDPOINT_URL", format!("http://{}", s3.endpoint))
            .env("NO_PROXY", "127.0.0.1");
        command
            .env("AWS_ACCESS_KEY_ID", &s3.id)
            .env("AWS_SECRET_ACCESS_KEY", &s3.secret);
        command
    }
}

#[test]
fn an_import_copies_or_names_every_key_of_every_page() {
    let cluster = Cluster::start(ClusterOptions::default());
    let s3 = S3::of(&cluster, "root");
    let host @ OwnStore(cluster, s3) = &OwnStore(cluster, s3);
    assert_eq!(s3.call("PUT", "/odd", b"").status, 200);
    let keys = [
        "/lead",
        "a//b",
        "c",
        "c-d/e/f",
        "c-d/g",
        "c/h",
        "full/",
        "line%0A%01",
    ];
    for key in keys.into_iter().chain(["x/../c"]) {
        assert_eq!(
            s3.call("PUT", &format!("/odd/{key}"), key.as_bytes())
                .status,
            200,
            "{key}"
        );
    }
    assert_refused(host, "import s3://odd s3v/flat", "\"x/../c\" is skipped");
    for key in keys {
        assert_eq!(get(s3, &format!("/flat/{key}")), key.as_bytes());
    }
    let tree = cluster.bucket("vol", "tree");
    script(&tree, "chmod 700 . ..");
    assert_refused(host, "import s3://odd vol/tree", "lacks the 5 entries");
    for key in ["c", "c-d/e/f", "c-d/g"] {
        assert_eq!(fs::read_to_string(tree.join(key)).unwrap(), key);
    }
    mirror(host, "import s3://odd vol/tree --waive objects");
    assert_refused(host, "run vol/tree s3://odd", "has other data");
    mirror(host, "run vol/tree s3://odd/mirror");
    mirror(host, "restore s3://odd/mirror vol/copy");
    assert_equal(&tree, &tree.with_file_name("copy"), "through the gateway");

    script(
        &cluster.bucket("s3v", "many"),
        "chmod 700 .; umask 077; seq 1010 | xargs touch",
    );
    assert_eq!(mirror(host, "import s3://many vol/many")["entries"], 1010);
}
