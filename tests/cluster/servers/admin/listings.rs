//! The output of the commands that show and change single pipelines and containers.

use super::*;

#[test]
fn the_pipelines_of_a_datanode_share_its_open_containers_and_usage_shows_their_room() {
    let mut options = options(1, "ONE");
    options.properties = vec![
        ("ozone.scm.pipeline.owner.container.count", "5"),
        ("ozone.scm.datanode.pipeline.limit", "2"),
        ("ozone.scm.container.size", "1GB"),
        ("hdds.scm.safemode.min.datanode", "1"),
    ];
    let cluster = Daemons::start(options);
    let mut written = 0;
    wait_for(TIMEOUT, || {
        write_file(&cluster, "bucket", written);
        written += 1;
        let count = list(&cluster, "container list").len();
        (count >= 3 && written >= 8)
            .then_some(())
            .ok_or(format!("{count} containers"))
    });
    let room = (3 << 30) - written * FILE_SIZE as u64;
    await_value(&cluster, "datanode usageinfo", "/0/committed", room);
    let stats = &json(&cluster, "container report")["stats"];
    assert_eq!([&stats["OPEN"], &stats["HEALTHY"]], [3, 0]);
    assert!(json(&cluster, "datanode list")[0]["used"].is_null());
    assert!(json(&cluster, "datanode list --most-used")[0]["used"].is_u64());
}

#[test]
fn clients_that_write_one_block_each_use_all_open_containers() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.start_servers();
    let source = cluster.dir().join("source");
    fs::write(&source, bytes(1, FILE_SIZE)).unwrap();
    cluster.succeed(&["sh", "volume", "create", "/vol"]);
    cluster.succeed(&["sh", "bucket", "create", "/vol/bucket"]);
    for n in 0..6 {
        cluster.succeed(&[
            "sh",
            "key",
            "put",
            &format!("/vol/bucket/{n}"),
            source.to_str().unwrap(),
        ]);
    }
    await_value(&cluster, "datanode usageinfo", "/0/containerCount", 2);
}

#[test]
fn a_dormant_pipeline_takes_no_container_and_a_closed_one_is_replaced() {
    let cluster = Daemons::start(options(1, "ONE"));
    write_file(&cluster, "bucket", 0);
    let old = json(&cluster, "pipeline list")[0]["id"]["id"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_admin_refused(&cluster, "pipeline create", &["Cannot create pipeline"]);
    admin(&cluster, &format!("pipeline deactivate {old}"));
    assert_eq!(list(&cluster, "pipeline list -s DORMANT").len(), 1);
    assert_admin_refused(
        &cluster,
        "container create",
        &["no RATIS/ONE pipeline is open"],
    );
    assert_files(&cluster, "bucket", 0..1);
    admin(&cluster, &format!("pipeline activate {old}"));
    assert!(admin(&cluster, "container create").starts_with("Container 2 is created"));

    assert_eq!(
        admin(&cluster, "pipeline close --all"),
        "Sending close command for 1 pipelines...\n"
    );
    assert_admin_refused(&cluster, &format!("pipeline activate {old}"), &["closed"]);
    await_value(
        &cluster,
        "container info 1",
        "/containerInfo/state",
        "CLOSED",
    );
    write_file(&cluster, "bucket", 1);
    assert_files(&cluster, "bucket", 0..2);
}

#[test]
fn a_refused_change_is_in_the_audit_log() {
    let mut options = options(1, "ONE");
    options.properties.push(("ozone.audit.dir", "{dir}/audit"));
    let mut cluster = Daemons::new(options);
    cluster.succeed(&["scm", "--init"]);
    cluster.start_one(ozone_tests::Daemon::Scm);
    assert_admin_refused(&cluster, "datanode decommission nowhere", &["nowhere"]);
    wait_for(TIMEOUT, || {
        let file = fs::read_dir(cluster.dir().join("audit")).unwrap().next();
        let text = fs::read_to_string(file.unwrap().unwrap().path()).unwrap();
        let parts = [
            "| SCMAudit | user= | ip=127.0.0.1 | op=SET_OPERATIONAL_STATE",
            "ret=FAILURE | Host nowhere",
        ];
        parts
            .iter()
            .all(|part| text.contains(part))
            .then_some(())
            .ok_or(text)
    });
}
