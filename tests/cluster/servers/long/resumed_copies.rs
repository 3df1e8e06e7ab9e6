//! The copy of a container keeps to the bandwidth limit, and continues after a crash.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(120);
const LIMIT: &str = "hdds.datanode.replication.bytes.per.second";

#[test]
fn a_copy_keeps_to_its_bandwidth_and_sends_only_the_rest_after_a_crash() {
    let mut cluster = Daemons::new(DaemonOptions {
        properties: vec![
            (LIMIT, "1MB"),
            ("hdds.container.scrub.enabled", "false"),
            ("hdds.scm.replication.event.timeout", "2s"),
        ],
        ..DaemonOptions::single_replica()
    });
    cluster.start_servers();
    let (content, local) = (bytes(1, 32 << 20), cluster.dir().join("local"));
    fs::write(&local, &content).unwrap();
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
    cluster.succeed(&[
        "sh",
        "key",
        "put",
        "vol/bucket/key",
        local.to_str().unwrap(),
    ]);
    let info = cluster.succeed(&["sh", "key", "info", "vol/bucket/key"]);
    let block = BlockLocation::parse_all(&info).remove(0);
    let original = block.file(&cluster.data_dir(1)).unwrap();

    let began = Instant::now();
    let source = format!(
        "127.0.0.1:{}",
        cluster.datanode_property(1, "hdds.container.ipc.port")
    );
    cluster.succeed(&["admin", "datanode", "decommission", "--force", &source]);
    let target = cluster.add_datanode();
    cluster.start_one(Daemon::Datanode(target));
    let partial = format!(
        "tmp/container-copy/{}/chunks/{}.block",
        block.container, block.local
    );
    let arrived = wait_for(TIMEOUT, || {
        let dirs = fs::read_dir(cluster.data_dir(target).join("hdds")).unwrap();
        let length = dirs
            .flatten()
            .find_map(|it| Some(it.path().join(&partial).metadata().ok()?.len()));
        length
            .filter(|it| *it >= 4 << 20)
            .ok_or(format!("{length:?} bytes have arrived"))
    });
    assert!(began.elapsed().as_secs() + 1 >= arrived >> 20);

    let both = [target, 1].map(Daemon::Datanode);
    for datanode in both.into_iter().rev() {
        cluster.kill9(datanode);
    }
    // A copy that began anew would stop at this damage.
    let file = fs::File::options().write(true).open(original).unwrap();
    file.write_all_at(&[!content[0]], 0).unwrap();
    cluster.unset(LIMIT);
    for datanode in both {
        cluster.start_one(datanode);
    }
    let copy = wait_for(TIMEOUT, || {
        block
            .read(&cluster.data_dir(target))
            .ok_or("no copy".to_owned())
    });
    assert!(content.starts_with(&copy));
    file.write_all_at(&content[..1], 0).unwrap();
}
