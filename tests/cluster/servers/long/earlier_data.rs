//! The long tests of [`crate::earlier_data`].

use std::fs;

use ozone_tests::cluster::binary;
use ozone_tests::shell::run;

use crate::earlier_data::{assert_opens, unpack};

#[test]
fn a_backup_with_the_layouts_of_release_0_4_restores_lost_servers() {
    let cluster = unpack("0.4.0-by-0.5.0", 5);
    let dir = cluster.dir().to_str().unwrap();
    let backups = format!("{dir}/unfinalized-backups");
    for service in ["scm", "om"] {
        fs::remove_dir_all(cluster.dir().join(service)).unwrap();
        let restore = [
            "admin", "backup", "restore", service, "--dir", dir, "--from", &backups,
        ];
        run(cluster.dir(), binary().to_str().unwrap(), &restore);
    }
    let cluster = assert_opens(cluster, "0.4.0");
    // The datanodes have a block from after the backup, which only this last step of a restore deletes.
    cluster.doctor().accept_losses();
}

#[test]
fn the_data_of_release_0_5_opens_unchanged_and_takes_writes() {
    assert_opens(unpack("0.5.0", 5), "0.5.0");
}

#[test]
fn the_data_of_release_0_6_opens_unchanged_and_takes_writes() {
    assert_opens(unpack("0.6.0", 5), "0.6.0");
}

/// A cluster of OM layout 7, which releases 0.4.0 and 0.5.0 have upgraded.
#[test]
fn older_data_opens_once_each_release_has_upgraded_it() {
    assert_opens(unpack("layout-7-by-0.5.0", 3), "layout-7");
}
