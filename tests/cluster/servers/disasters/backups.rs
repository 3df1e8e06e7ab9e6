//! Restores from backups.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::{find, flip};
use ozone_tests::refused::assert_refused;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Refused};
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const SIZE: usize = 200_000;

pub(crate) fn chunks(dir: &Path) -> Vec<std::path::PathBuf> {
    find(dir, &|path| path.parent().unwrap().ends_with("chunks"))
}

#[test]
fn ozone_up_restores_only_an_intact_backup_and_keeps_the_old_state() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let bucket = cluster.bucket("vol", "data");
    let dir = cluster.dir().to_owned();
    let run = |line: &str| {
        let mut command = std::process::Command::new(ozone_tests::cluster::binary());
        command
            .env("OZONE_CONF_DIR", dir.join("conf"))
            .args(line.split(' '))
            .output()
            .unwrap()
    };
    let succeed = |line: &str| {
        let output = run(line);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    write_durably(&bucket.join("early"), &bytes(1, SIZE)).unwrap();
    succeed("admin backup create");
    write_durably(&bucket.join("late"), b"inline").unwrap();
    cluster.stop();

    let (stored, copy) = (dir.join("backups"), dir.join("copy"));
    super::copy_dir(&stored, &copy);
    chunks(&stored).iter().for_each(|chunk| flip(chunk, 33));
    let restore = format!("admin backup restore om --dir {}", dir.display());
    let has_kept = || {
        fs::read_dir(dir.join("om/data")).unwrap().any(|it| {
            it.unwrap()
                .file_name()
                .to_string_lossy()
                .starts_with("om.db.")
        })
    };
    assert_refused(
        &Refused::from(&run(&restore)),
        &["nothing was replaced", "corrupt"],
    );
    assert!(!has_kept());
    super::put_back(&copy, &stored);
    succeed(&restore);
    assert!(has_kept());
    cluster.restart();
    assert!(fs::read(bucket.join("early")).unwrap() == bytes(1, SIZE));
    assert!(!bucket.join("late").exists());
    cluster.doctor().finds("deletion_suspended", &[]);
    wait_for(TIMEOUT, || match run("admin fsck --accept-losses") {
        output if output.status.success() => Ok(()),
        output => Err(format!("{output:?}")),
    });

    // A second restore must not return to the abandoned history.
    wait_for(TIMEOUT, || {
        let listed = succeed("admin backup list --json");
        let all: Vec<Value> = serde_json::from_str(&listed).unwrap();
        let is_new = |it: &Value| it["service"] == "om" && it["epoch"].as_u64() > Some(0);
        all.iter().any(is_new).then_some(()).ok_or(listed)
    });
    cluster.stop();
    let plan = run(&format!("{restore} --dry-run"));
    assert!(
        String::from_utf8_lossy(&plan.stderr).contains("follows a step back"),
        "{plan:?}"
    );
}
