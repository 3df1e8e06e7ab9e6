//! The passes of an import, and a whole move from MinIO. The scripts are in `tests/s3`.

use ozone_tests::cluster::binary;
use ozone_tests::ports::free_ports;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

use super::site_of;

pub(crate) fn run_in(cluster: &Cluster, script: &str, scenario: &str) {
    let mount = cluster.mountpoint().display().to_string();
    run_on(
        &S3::of(cluster, "root"),
        &site_of(cluster),
        [script, scenario],
        &[cluster.unique(""), mount],
    );
}

pub(crate) fn run_on(s3: &S3, site: &str, [script, scenario]: [&str; 2], more: &[String]) {
    let (program, port) = (binary().display().to_string(), free_ports(1)[0].to_string());
    let mut arguments = vec![scenario, &program, site, &port];
    arguments.extend(more.iter().map(String::as_str));
    s3.script_with(script, &arguments);
}

#[test]
fn a_tree_moves_in_by_the_commands_of_its_guide() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    run_in(&cluster, "imports.py", "tree");
}
