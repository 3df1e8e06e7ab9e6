//! The long tests of [`crate::bad_input`].

use std::fs;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::{flip, tear};
use ozone_tests::refused::{assert_logged, assert_refused};

use crate::bad_input::{log_in, refusal, with_logs};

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

#[test]
fn a_corrupt_log_entry_prevents_startup() {
    let (mut cluster, file, content) = with_logs();
    for n in 0..20 {
        write_durably(&file.with_file_name(format!("f{n}")), b"content").unwrap();
    }
    for server in ["om", "scm"] {
        cluster.kill9();
        let log = log_in(&cluster.dir().join(server));
        flip(&log, 32 + 40);
        let name = log.display().to_string();
        assert_refused(&refusal(&mut cluster), &[&name, "offset 32", "damaged"]);
        // The failed start discarded nothing: restoring the byte recovers all data.
        flip(&log, 32 + 40);
        cluster.restart();
        assert_eq!(fs::read(&file).unwrap(), content);
        assert_eq!(fs::read(file.with_file_name("f19")).unwrap(), b"content");
    }
}
