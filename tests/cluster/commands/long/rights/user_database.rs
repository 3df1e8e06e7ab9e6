//! The long tests of [`crate::rights::user_database`].

use std::fs;
use std::process::Command;

use ozone_tests::cluster::binary;

use crate::rights::user_database::{Host, NSS_MODULE, start_cluster};

#[test]
fn an_outage_on_all_hosts_lifts_no_restriction_even_after_a_restart() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().display();
    let prepare = r#"chmod 755 .; mkdir m; printf 'passwd: files\ngroup: files flaky\n' >nss
        echo "$0" | cc -shared -fPIC -DDIR="\"$PWD\"" -o libnss_flaky.so.2 -xc -
        grep ^root: /etc/passwd | tee local >passwd
        for n in 1 2 3 4; do echo u$n:x:4700$n:0::/:/bin/sh; done >>passwd"#;
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", prepare, NSS_MODULE])
        .current_dir(&scratch);
    assert!(shell.status().unwrap().success());
    let as_root = |host: &Host, script: &str| {
        let script = script.replace("ozone", &binary().display().to_string());
        let output = host.run(
            0,
            &format!("set -e; umask 22; cd {dir}; export OZONE_CONF_DIR={dir}/data/conf; {script}"),
        );
        assert!(output.status.success(), "{output:?}");
    };
    let may_read = |host: &Host, n: u32| {
        host.run(47_000 + n, &format!("cat {dir}/m/s3v/tree/pay"))
            .status
            .success()
    };
    let policy = serde_json::json!({"Statement": [
        {"Effect": "Deny", "Principal": {"AWS": "u1"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::tree/pay"}
    ]});
    fs::write(scratch.path().join("policy"), policy.to_string()).unwrap();

    let host = start_cluster(scratch.path());
    as_root(
        &host,
        "mkdir -p m/s3v/tree; echo x >m/s3v/tree/pay; sync m/s3v/tree/pay",
    );
    as_root(
        &host,
        "ozone s3 setpolicy tree policy; ozone user disable u2",
    );
    assert!(may_read(&host, 3));
    as_root(&host, "touch down");
    let passes_without_groups = may_read(&host, 4);
    as_root(&host, "rm down");
    assert!(may_read(&host, 4));
    as_root(&host, "cat local >passwd; ozone user disable u3");
    drop(host);

    let host = start_cluster(scratch.path());
    assert_eq!(
        (
            passes_without_groups,
            [5, 1, 2, 3].map(|n| may_read(&host, n))
        ),
        (false, [true, false, false, false])
    );
    as_root(&host, "ozone user enable 47002");
    assert!(may_read(&host, 2));
}
