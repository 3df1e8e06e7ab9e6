//! MinIO's listen stream. The steps are in `tests/s3/listen.py`.

use std::path::Path;

use ozone_tests::cluster::binary;
use ozone_tests::s3::{Gateway, S3};
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

fn run_on(s3: &S3, site: &Path, scenario: &str, more: &[&str]) {
    let paths = [binary(), site.to_owned()].map(|it| it.display().to_string());
    let arguments = [&[scenario, &paths[0], &paths[1]], more].concat();
    s3.script_with("listen.py", &arguments);
}

fn run(scenario: &str, more: &[&str]) {
    let mut options = ClusterOptions::single_replica();
    options.sets.push("ozone.acl.enabled=true".to_owned());
    let cluster = Cluster::start(options);
    let mut s3 = S3::of(&cluster, "root");
    // mc takes the secret as a part of a URL.
    s3.secret = "secret-of-the-tests".to_owned();
    cluster.succeed(&["s3", "setsecret", "-u", "root", "-s", &s3.secret]);
    let site = cluster.site_file();
    let mount = cluster.mountpoint().display().to_string();
    run_on(&s3, &site, scenario, &[&[mount.as_str()], more].concat());
}

#[test]
fn a_stream_has_the_finished_files_of_all_interfaces_and_each_key_of_a_tree() {
    run("events", &[]);
}

#[test]
fn a_stream_hides_private_names_and_ends_with_its_key_or_its_right() {
    run("rights", &[]);
}

#[test]
fn one_user_cannot_take_all_streams_and_they_hold_up_no_request() {
    run("limits", &[]);
}

#[test]
fn three_oms_lose_no_event_in_a_failover_and_a_gap_or_a_shutdown_breaks_the_stream() {
    let cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    let gateway = Gateway::start(&cluster, "root");
    let leader = cluster.pid(Daemon::OmNode(cluster.om_leader()));
    let ids = [leader, gateway.child.id()].map(|it| it.to_string());
    run_on(
        &gateway.s3,
        &cluster.site_file(),
        "faults",
        &[&ids[0], &ids[1]],
    );
}

#[test]
fn mc_watch_prints_each_key_as_it_is() {
    run("watch", &[]);
}

#[test]
fn mc_mirror_follows_a_filesystem_bucket_through_renames_and_deletions() {
    run("mirror", &["fso"]);
}

#[test]
fn mc_mirror_follows_an_object_store_through_renames_and_deletions() {
    run("mirror", &["obs"]);
}
