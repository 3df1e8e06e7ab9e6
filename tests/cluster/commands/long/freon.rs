//! The long tests of [`crate::freon`].

use std::fs;

use ozone_tests::{Cluster, ClusterOptions};

use crate::freon::{freon, stderr};

#[test]
fn generated_keys_have_identical_content() {
    let cluster = Cluster::start(ClusterOptions::default());
    // Inline keys, and keys of blocks that end within a chunk.
    for (prefix, size, bytes) in [("small", "10KB", 10 << 10), ("large", "1500KB", 1500 << 10)] {
        let created = freon(
            &cluster,
            "ockg",
            prefix,
            &["-n", "40", "-t", "4", "-s", size],
        );
        assert!(created.status.success(), "{}", stderr(&created));
        for line in ["key-create", "Failures: 0", "Successful executions: 40"] {
            assert!(
                stderr(&created).lines().any(|l| l == line),
                "{}",
                stderr(&created)
            );
        }
        let dir = cluster.mountpoint().join("load/keys").join(prefix);
        let first = fs::read(dir.join("0")).unwrap();
        assert_eq!(first.len(), bytes, "{prefix}");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 40);
        for n in 1..40 {
            let key = fs::read(dir.join(n.to_string())).unwrap();
            assert!(key == first, "{prefix}/{n} differs from {prefix}/0");
        }
        let checked = freon(&cluster, "ockv", prefix, &["-n", "40"]);
        assert!(checked.status.success(), "{}", stderr(&checked));
        assert!(stderr(&checked).contains("Successful executions: 40"));
    }
}
