//! Erasure-coded buckets.

use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::bytes;
use ozone_tests::erasure::SCHEME;
use ozone_tests::java::Jvm;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::reads::{MIB, assert_content};

#[test]
fn a_file_is_hsynced_then_striped_and_read_without_two_data_units() {
    let jvm = Jvm::start();
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 5,
        properties: vec![
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ],
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "-r", SCHEME, "vol/bucket"]);
    let (ofs, content) = (
        jvm.connect(&cluster.ofs().with_hsync()),
        bytes(1, 4 * MIB + 12_345),
    );
    let stream = ofs.create("/vol/bucket/log", false).unwrap();
    stream.write(&content[..1000]).unwrap();
    stream.hsync().unwrap();
    assert_eq!(ofs.read("/vol/bucket/log").unwrap(), content[..1000]);
    stream.write(&content[1000..]).unwrap();
    stream.close().unwrap();
    assert_eq!(ofs.list("/vol/bucket").unwrap().len(), 1);
    assert_eq!(ofs.status("/vol/bucket/log").unwrap()["replication"], 5);

    cluster.succeed(&["admin", "compact", "vol/bucket"]);
    assert_content(&ofs, "bucket/log", &content);
    let info = cluster.succeed(&["sh", "key", "info", "vol/bucket/log"]);
    let start = BlockLocation {
        length: 64,
        ..BlockLocation::parse_all(&info).remove(0)
    };
    for cell in content.chunks(MIB).take(2) {
        let has_cell = |n: &usize| {
            start
                .read(&cluster.data_dir(*n))
                .is_some_and(|it| cell.starts_with(&it))
        };
        let holder = cluster.datanode_numbers().find(has_cell).expect("a unit");
        cluster.kill9(Daemon::Datanode(holder));
    }
    assert_content(&ofs, "bucket/log", &content);
}
