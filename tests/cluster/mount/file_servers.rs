//! The needs of file servers and containers. Each scenario of `file_servers.py` must print the same on ext4, on one mount,
//! and across two mounts.

use std::path::Path;

use ozone_tests::Cluster;
use ozone_tests::shell::run;

pub(crate) fn play(scenario: &str, a: &Path, b: &Path) -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/mount/file_servers.py");
    let args = [script, scenario, a.to_str().unwrap(), b.to_str().unwrap()];
    run(Path::new("/"), "python3", &args)
}

#[test]
fn an_overlay_keeps_working_while_mounts_contend_for_other_names() {
    let cluster = Cluster::shared();
    let mounts = [(); 2].map(|()| cluster.mount_again_with("sync"));
    let [a, b] = mounts
        .each_ref()
        .map(|mount| mount.path().join(cluster.volume()));
    assert_eq!(play("contended_overlay", &a, &b), "data\ndata\n");
}
