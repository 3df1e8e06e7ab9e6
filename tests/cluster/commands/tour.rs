//! Runs the README's tour and the guide's example verbatim, and the failover demo.

use std::fs;
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::pages::{commands_under, imitate_make_up};
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn the_page_tour_runs_verbatim() {
    let cluster = Cluster::start(ClusterOptions::default());
    let home = cluster.scratch().join("home");
    imitate_make_up(&cluster, &home);
    let summary = cluster.summary().join("\n");
    let survival = "survives the loss of 2 datanodes, but not of this machine";
    assert!(summary.contains(survival), "{summary}");
    // The default ports may be in use.
    let gateway = cluster.summary().iter().find(|line| line.contains(" S3 "));
    let gateway = gateway.unwrap().split_whitespace().last().unwrap();
    let tour = commands_under("README.md", "A tour");
    assert!(tour.contains(" http://127.0.0.1:9878 "), "{tour}");
    let tour = tour.replace("http://127.0.0.1:9878", gateway);
    // The tour must be repeatable.
    for _ in 0..2 {
        let output = Command::new("bash")
            .args(["-euo", "pipefail", "-c", &tour])
            .current_dir(&home)
            .env("HOME", &home)
            .env("OZONE-SITE.XML_ozone.om.address", cluster.om_address())
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{output:?}");
        let listed = stdout.find("/s3v/tour/letters/first\n");
        let listed = listed.unwrap_or_else(|| panic!("nothing is listed: {stdout}"));
        let letters = stdout[listed..].matches("Dear Bilbo,\n").count();
        assert_eq!(letters, 2, "by S3, and from the snapshot: {stdout}");
        assert!(stdout.contains("Submitting a new job."), "{stdout}");
        let difference = "Difference between snapshot: monday and snapshot: tuesday\n\
                          -\t./letters\n\
                          +\t./letters\n\
                          +\t./letters/first\n\
                          +\t./note\n";
        assert!(stdout.contains(difference), "{stdout}");
        let left: Vec<_> = fs::read_dir(cluster.mountpoint().join("s3v"))
            .unwrap()
            .collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
fn the_page_section_on_several_users_runs_verbatim() {
    let cluster = Cluster::start(ClusterOptions::default());
    let path = format!("{}:/usr/bin:/bin", binary().parent().unwrap().display());
    let output = Command::new("bash")
        .args([
            "-euo",
            "pipefail",
            "-c",
            &commands_under("docs/guide/getting-started.md", "Several users"),
        ])
        .current_dir(cluster.scratch())
        .env("PATH", path)
        .env("OZONE-SITE.XML_ozone.om.address", cluster.om_address())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && stdout.contains("bob may not\n"),
        "{output:?}"
    );
    assert_eq!(stdout.matches("the plan").count(), 1, "{stdout}");
}
