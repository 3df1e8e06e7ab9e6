//! The long tests of [`crate::admin::listings`].

use ozone_tests::Daemons;

use crate::admin::*;

#[test]
fn listings_have_the_words_and_fields_of_apache_ozone() {
    let cluster = Daemons::start(options(1, "ONE"));
    write_file(&cluster, "bucket", 0);
    let id = uuid(&cluster, 1);
    await_value(&cluster, "container list", "/0/usedBytes", FILE_SIZE);
    for (line, expected) in [
        (
            "datanode list",
            format!("Datanode: {id} (/default-rack/127.0.0.1/"),
        ),
        (
            "datanode list",
            "Operational State: IN_SERVICE\nHealth State: HEALTHY\n".into(),
        ),
        (
            "datanode list --node-state HEALTHY",
            "/RATIS/ONE/RATIS/OPEN/Leader\n".into(),
        ),
        (
            "datanode usageinfo -m -c 5",
            format!("Usage Information (1 Datanodes)\n\n{:24}: {id} \n", "ID"),
        ),
        (
            "datanode status decommission",
            "\nDecommission Status: DECOMMISSIONING - 0 node(s)\n".into(),
        ),
        (
            "pipeline list",
            format!("ReplicationConfig: RATIS/ONE, State:OPEN, leaderId:{id}, "),
        ),
        ("container list", "\"containerID\" : 1,\n".into()),
        (
            "container info 1",
            format!("Container State: OPEN\nSequenceId: 0\nDatanodes: [{id}/"),
        ),
        (
            "container report",
            "Container State Summary\n=======================\nOPEN: 1\nCLOSING: 0\n".into(),
        ),
        ("printTopology", "State = HEALTHY\n 127.0.0.1(".into()),
        (
            "replicationmanager status",
            "ReplicationManager is Running.\n".into(),
        ),
        (
            "containerbalancer status",
            "ContainerBalancer is Not Running.\n".into(),
        ),
    ] {
        let output = admin(&cluster, line);
        assert!(output.contains(&expected), "{line}: {output}");
        json(&cluster, line);
    }
    assert!(list(&cluster, "datanode list --node-state DEAD").is_empty());
    assert!(list(&cluster, "container list -r THREE").is_empty());
    assert_admin_refused(
        &cluster,
        "container info 1 -2 abc",
        &["Invalid container IDs: -2 abc"],
    );
    assert_admin_refused(&cluster, "container close 99", &["99 does not exist"]);
    assert_admin_refused(
        &cluster,
        "datanode recommission nowhere",
        &["nowhere", "datanode list"],
    );
}
