//! The build uses `protox`, which accepts more than the compiler of all other languages does.

use std::path::Path;
use std::process::Command;

use ozone_tests::corrupt::find;

use crate::root;

#[test]
fn protoc_compiles_every_protocol_file() {
    let is_protocol = |path: &Path| path.extension().is_some_and(|it| it == "proto");
    let files = ["proto", "libs", "services/csi"]
        .map(|dir| find(&root().join(dir), &is_protocol))
        .concat();
    let mut protoc = Command::new("protoc");
    for file in &files {
        protoc.arg("-I").arg(file.parent().unwrap()).arg(file);
    }
    let output = protoc.arg("--descriptor_set_out=/dev/null").output();
    let output = output.expect("protoc is missing: run `scripts/setup.sh test`");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
