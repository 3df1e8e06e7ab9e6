//! The long tests of [`crate::tour`].

use std::path::Path;
use std::process::Command;

use ozone_tests::cluster::binary;

#[test]
fn the_failover_demo_completes_its_copy() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut demo = Command::new(root.join("scripts/failover-demo.sh"));
    let output = demo.arg(binary()).arg(root.join("om")).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && stdout.contains("files are equal"),
        "{output:?}"
    );
}
