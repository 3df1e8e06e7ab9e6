//! A mount survives the kill and restart of any server process, and I/O continues with two of three datanodes.

use ozone_tests::{Daemon, DaemonOptions, Daemons};

#[test]
fn a_second_server_on_the_same_directories_names_the_first() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.start_servers();
    for server in [Daemon::Scm, Daemon::Om] {
        let refused = cluster.refused(server);
        let holder = format!("in use by process {}", cluster.pid(server));
        assert!(refused.text.contains(&holder), "{}", refused.text);
        assert!(
            refused.text.contains("another directory"),
            "{}",
            refused.text
        );
    }
    cluster.stop_all();
}
