//! Master keys that change or go missing.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ozone_tests::metrics::await_delegation;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

fn restart_oms(cluster: &mut Daemons) {
    (1..=3).for_each(|n| cluster.kill9(Daemon::OmNode(n)));
    (1..=3).for_each(|n| cluster.spawn(Daemon::OmNode(n)));
    cluster.wait_for_voters(3);
}

fn assert_queued_file_outlasts_missing_key(cluster: &mut Daemons, keys: &Path) {
    cluster.start_one(Daemon::Mount);
    let (dir, right) = (
        cluster.mountpoint().join("vol/safe"),
        fs::read(keys).unwrap(),
    );
    let leader = Daemon::OmNode(cluster.om_leader());
    await_delegation(cluster.http_port(leader), &dir);
    fs::write(dir.join("queued"), [b'q'; 777]).unwrap();
    fs::write(keys, "c".repeat(32)).unwrap();
    restart_oms(cluster);
    let is_stored = || {
        let info = cluster.ozone(&["sh", "key", "info", "vol/safe/queued"]);
        serde_json::from_slice::<serde_json::Value>(&info.stdout)
            .is_ok_and(|it| it["dataSize"] == 777)
    };
    // After a stall, the file was sent before the restart.
    wait_for(Duration::from_secs(120), || {
        let waits = cluster.log(Daemon::Mount).contains("wait for a master key");
        (waits || is_stored())
            .then_some(())
            .ok_or("the file was not sent".to_owned())
    });
    fs::write(keys, right).unwrap();
    fs::File::open(&dir).unwrap().sync_all().unwrap();
    assert_eq!(
        cluster.succeed(&["sh", "key", "cat", "vol/safe/queued"]),
        "q".repeat(777)
    );
}

#[test]
fn rotated_master_keys_reach_all_oms_and_a_missing_one_is_named() {
    let mut cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    let (keys, source) = (
        cluster.dir().join("master.keys"),
        cluster.dir().join("source"),
    );
    fs::write(&source, "content").unwrap();
    let put = ["sh", "key", "put", "vol/safe/key", source.to_str().unwrap()];
    let (cat, rotate) = (
        ["sh", "key", "cat", "vol/safe/key"],
        ["admin", "encryption", "rotate"],
    );
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "-k", "ozone-default", "vol/safe"]);
    cluster.succeed(&put);
    cluster.succeed(&rotate);
    let leader = Daemon::OmNode(cluster.om_leader());
    cluster.kill9(leader);
    assert_eq!(cluster.succeed(&cat), "content");
    cluster.spawn(leader);

    let [old, new] = ["a", "b"].map(|it| it.repeat(32));
    fs::write(&keys, &old).unwrap();
    cluster.set("ozone.om.encryption.key.file", keys.to_str().unwrap());
    restart_oms(&mut cluster);
    cluster.succeed(&rotate);
    let comment = "# The master keys, with the current one first";
    fs::write(&keys, format!("{comment}\n{new}\n{old}\n")).unwrap();
    cluster.succeed(&rotate);

    fs::write(&keys, &old).unwrap();
    restart_oms(&mut cluster);
    let reason = "its master key is not in ozone.om.encryption.key.file";
    for command in [&cat[..], &put, &rotate] {
        let output = cluster.ozone(command);
        assert!(
            !output.status.success() && output.stdout.is_empty(),
            "{output:?}"
        );
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
    let doctor = cluster.doctor();
    let found = doctor.finds("master_key", &["ozone-default", reason]);
    assert!(doctor.follow(&found).contains("ozone-default"));
    fs::write(&keys, &new).unwrap();
    assert_eq!(cluster.succeed(&cat), "content");
    doctor.clears("master_key");
    cluster.assert_equal_oms();
    assert_queued_file_outlasts_missing_key(&mut cluster, &keys);
}
