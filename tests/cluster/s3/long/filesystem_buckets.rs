//! The long tests of [`crate::filesystem_buckets`].

use std::fs;

use ozone_tests::content::bytes;

use crate::filesystem_buckets::Fixture;

const SIZES: [usize; 5] = [0, 5, 16 << 10, (16 << 10) + 1, 3 << 20];

#[test]
fn writes_are_visible_in_every_interface() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    let mount = fixture.root();
    for (n, size) in SIZES.into_iter().enumerate() {
        let data = |seed: u64| bytes(seed * 10 + n as u64, size);
        let key = format!("dir/{size}");
        let path = mount.join(&key);
        fixture.assert_all_see(second.path(), &key, None);
        // Create through S3.
        let response = fixture.s3.call("PUT", &fixture.path(&key), &data(1));
        assert_eq!(response.status, 200);
        fixture.assert_all_see(second.path(), &key, Some(&data(1)));
        // Overwrite through the mount.
        fs::write(&path, data(2)).unwrap();
        fixture.assert_all_see(second.path(), &key, Some(&data(2)));
        // Overwrite through S3.
        fixture.s3.call("PUT", &fixture.path(&key), &data(3));
        fixture.assert_all_see(second.path(), &key, Some(&data(3)));
        // Overwrite through the shell.
        let file = fixture.cluster.scratch().join("file");
        fs::write(&file, data(4)).unwrap();
        let target = format!("s3v/{}/{key}", fixture.bucket);
        let put = fixture
            .cluster
            .ozone(&["sh", "key", "put", &target, file.to_str().unwrap()]);
        assert!(put.status.success(), "{put:?}");
        fixture.assert_all_see(second.path(), &key, Some(&data(4)));
        // Rename through the mount, then delete through S3.
        fs::rename(&path, mount.join("moved")).unwrap();
        fixture.assert_all_see(second.path(), &key, None);
        fixture.assert_all_see(second.path(), "moved", Some(&data(4)));
        assert_eq!(
            fixture
                .s3
                .call("DELETE", &fixture.path("moved"), b"")
                .status,
            204
        );
        fixture.assert_all_see(second.path(), "moved", None);
    }
}
