//! The binary packages and the mount(8) helper.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};

use ozone_tests::Cluster;
use ozone_tests::cluster::binary;
use ozone_tests::content::write_durably;
use ozone_tests::daemons::unmount;

fn mount(helper: &Path, args: &[&str]) -> Output {
    Command::new(helper)
        .args(args)
        .output()
        .expect("start the mount helper")
}

#[test]
fn the_mount_helper_returns_once_the_filesystem_is_usable() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    write_durably(&cluster.bucket(&vol, "bucket").join("file"), b"content").unwrap();
    let helper = cluster.scratch().join("mount.ozone");
    symlink(binary(), &helper).unwrap();
    let dir = cluster.scratch().join("by-helper");
    fs::create_dir(&dir).unwrap();
    let dir_text = dir.to_str().expect("UTF-8");

    let refused = mount(
        &helper,
        &[cluster.om_address(), dir_text, "-o", "colour=red"],
    );
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{errors}");
    assert!(errors.contains("colour=red"), "{errors}");

    let options = ["-o", "defaults,_netdev,nofail"];
    let mounted = mount(
        &helper,
        &[&[cluster.om_address(), dir_text], &options[..]].concat(),
    );
    let errors = String::from_utf8_lossy(&mounted.stderr);
    assert!(mounted.status.success(), "{errors}");
    assert_eq!(
        fs::read(dir.join(format!("{vol}/bucket/file"))).unwrap(),
        b"content"
    );
    unmount(&dir);
}
