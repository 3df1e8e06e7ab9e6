//! The long tests of [`crate::bad_input`].

use std::fs::{self};

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::tear;
use ozone_tests::refused::assert_logged;

use crate::bad_input::{log_in, with_logs};

#[test]
fn a_torn_log_tail_is_truncated_without_data_loss() {
    let (mut cluster, file, mut content) = with_logs();
    for (n, server) in ["om", "scm", "datanode-1"].into_iter().enumerate() {
        cluster.kill9();
        let torn = log_in(&cluster.dir().join(server));
        tear(&torn);
        cluster.restart();
        assert_logged(&cluster.log(), &["WARN", torn.to_str().unwrap()]);
        assert!(fs::read(&file).unwrap() == content, "wrong bytes");
        content = bytes(n as u64, 1 << 20);
        write_durably(&file, &content).unwrap();
        cluster.kill9();
        cluster.restart();
        assert!(fs::read(&file).unwrap() == content, "wrong bytes");
    }
}
