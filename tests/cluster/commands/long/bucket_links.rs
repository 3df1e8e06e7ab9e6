//! The long tests of [`crate::bucket_links`].

use std::fs;

use nix::errno::Errno;
use ozone_tests::s3::S3;
use ozone_tests::shell::errno;
use ozone_tests::{Cluster, ClusterOptions, ozone_fs};

#[test]
fn a_link_resolves_to_its_source_in_every_interface() {
    for layout in ["fso", "obs"] {
        let cluster = Cluster::start(ClusterOptions::default());
        let mount = cluster.mountpoint();
        cluster.sh("volume create s3v");
        cluster.sh("volume create data");
        assert_eq!(cluster.sh("bucket link data/source s3v/link"), "");
        // A link may dangle.
        assert!(
            cluster
                .sh_refused("key list s3v/link")
                .contains("BUCKET_NOT_FOUND")
        );
        assert_eq!(errno(fs::read_dir(mount.join("s3v/link"))), Errno::ENOENT);
        cluster.sh(&format!("bucket create -l {layout} data/source"));
        let s3 = S3::of(&cluster, "root");
        assert_eq!(s3.call("HEAD", "/link", b"").status, 200);
        assert_eq!(s3.call("PUT", "/link/dir/key", b"by S3").status, 200);
        let large = vec![7; 3 << 20];
        assert_eq!(s3.call("PUT", "/link/large", &large).status, 200);
        assert_eq!(
            fs::read(mount.join("data/source/dir/key")).unwrap(),
            b"by S3"
        );
        assert_eq!(fs::read(mount.join("s3v/link/dir/key")).unwrap(), b"by S3");
        assert!(fs::read(mount.join("s3v/link/large")).unwrap() == large);
        fs::write(mount.join("s3v/link/file"), "by the mount").unwrap();
        assert_eq!(cluster.sh("key cat data/source/file"), "by the mount");
        assert_eq!(cluster.sh("key cat s3v/link/file"), "by the mount");
        assert_eq!(s3.call("GET", "/link/file", b"").body, b"by the mount");
        let file = cluster.scratch().join("file");
        fs::write(&file, vec![8; 1 << 20]).unwrap();
        cluster.sh(&format!("key put s3v/link/put {}", file.display()));
        assert!(fs::read(mount.join("data/source/put")).unwrap() == vec![8; 1 << 20]);
        if layout == "fso" {
            let listed = ozone_fs::ok(&cluster, &["-ls", "/s3v/link"]);
            assert!(listed.contains("/s3v/link/file"), "{listed}");
            assert_eq!(
                ozone_fs::ok(&cluster, &["-cat", "/s3v/link/file"]),
                "by the mount"
            );
            ozone_fs::ok(&cluster, &["-mkdir", "-p", "/s3v/link/made/here"]);
            assert!(mount.join("data/source/made/here").is_dir());
        }
        // A snapshot created through a link belongs to the source bucket.
        cluster.sh("snapshot create s3v/link snap1");
        assert!(cluster.sh("snapshot list data/source").contains("snap1"));
        assert_eq!(
            cluster.sh("key cat s3v/link/.snapshot/snap1/file"),
            "by the mount"
        );
        assert_eq!(
            fs::read(mount.join("s3v/link/.snapshot/snap1/file")).unwrap(),
            b"by the mount"
        );
        cluster.sh("snapshot delete s3v/link snap1");
        assert_eq!(s3.call("DELETE", "/link/file", b"").status, 204);
        assert_eq!(
            errno(fs::metadata(mount.join("data/source/file"))),
            Errno::ENOENT
        );
        // Even a recursive delete removes only the link.
        assert_eq!(
            cluster.sh("bucket delete -r -y s3v/link"),
            "Bucket link is deleted\n"
        );
        assert_eq!(
            fs::read(mount.join("data/source/dir/key")).unwrap(),
            b"by S3"
        );
        assert!(!mount.join("s3v/link").exists());
    }
}

#[test]
fn a_link_cycle_is_detected_on_use() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    cluster.sh("volume create vol");
    for (source, link) in [("one", "two"), ("two", "three"), ("three", "one")] {
        cluster.sh(&format!("bucket link vol/{source} vol/{link}"));
    }
    let check = |cluster: &Cluster| {
        let text = cluster.sh_refused("key list vol/two");
        assert!(text.contains("DETECTED_LOOP_IN_BUCKET_LINKS"), "{text}");
        let found = fs::read_dir(cluster.mountpoint().join("vol/two"));
        assert_eq!(errno(found), Errno::ELOOP);
        cluster.sh("bucket info vol/two");
    };
    check(&cluster);
    cluster.kill9();
    cluster.restart();
    check(&cluster);
}
