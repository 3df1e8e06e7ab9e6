//! The tests that `make test` leaves to `make long-test`.

use std::fs;
use std::process::Command;

use crate::{console, install, output, run_in_browser};
const MAX_COMPRESSED_BYTES: usize = 500_000;

#[test]
fn each_page_works_and_is_accessible_at_desktop_and_phone_width() {
    run_in_browser("pages.js", 3, None);
}

#[test]
fn an_uploaded_file_is_found_in_the_mount_deleted_and_restored_by_the_slider() {
    run_in_browser("files.js", 1, None);
}

#[test]
fn a_bucket_is_configured_and_its_files_are_searched_selected_and_shared() {
    let cluster = run_in_browser("buckets.js", 3, None);
    for (command, wanted) in [
        ("bucket info", r#""replicationFactor" : "THREE""#),
        ("bucket info", r#""encryptionKeyName" : "secret""#),
        ("bucket info", r#""mode" : "GOVERNANCE""#),
        ("bucket lifecycle list", r#""days" : 90"#),
        ("snapshot schedule get", r#""daily" : 7"#),
    ] {
        let printed = cluster.sh(&format!("{command} team/plain"));
        assert!(printed.contains(wanted), "{command}: {printed}");
    }
}

#[test]
fn an_administrator_sees_hosts_and_load_and_changes_users_settings_and_muting() {
    run_in_browser("operator.js", 1, Some("root"));
}

#[test]
fn people_sign_in_at_a_real_issuer_by_the_code_flow() {
    run_in_browser("issuer.js", 1, Some("root"));
}

#[test]
fn the_committed_bundle_is_small_and_equals_a_fresh_build() {
    let copy = install();
    output(Command::new("node").arg("build.js").current_dir(&copy));
    let mut compressed = 0;
    for built in fs::read_dir(copy.path().join("bundle"))
        .unwrap()
        .map(Result::unwrap)
    {
        let committed = console().join("bundle").join(built.file_name());
        assert!(
            fs::read(built.path()).unwrap() == fs::read(&committed).unwrap(),
            "{} is out of date: run `npm ci && npm run build` in services/recon/console/",
            committed.display()
        );
        compressed += output(Command::new("gzip").arg("-c").arg(&committed)).len();
    }
    println!("the bundle has {compressed} bytes with gzip");
    assert!(
        (1..MAX_COMPRESSED_BYTES).contains(&compressed),
        "{compressed} bytes"
    );
}

#[test]
fn the_sources_are_formatted() {
    let (copy, check) = (install(), ["run", "prettier", "--", "--check"]);
    output(Command::new("npm").args(check).current_dir(&copy));
}

#[test]
fn the_console_fits_the_types_of_the_api_and_a_misspelt_name_does_not() {
    // A field of a reply, a parameter, a path and a field of an action.
    let typos = [
        ("live.tsx", "mount.leases", "mount.leeses", "leeses"),
        ("home.tsx", "{ span }", "{ spann: span }", "spann"),
        ("cluster.tsx", "'pipelines'", "'pipelins'", "pipelins"),
        ("people.tsx", "names: Number", "naems: Number", "naems"),
    ];
    let copy = install();
    let tool = |name: &str| {
        let mut command = Command::new(copy.path().join("node_modules/.bin").join(name));
        command.current_dir(&copy);
        command
    };
    output(
        tool("openapi-typescript")
            .arg(console().join("../openapi.json"))
            .args(["--output", "src/openapi.d.ts"]),
    );
    output(&mut tool("tsc"));

    for (page, right, wrong, _) in typos {
        let path = copy.path().join("src/pages").join(page);
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(right), "{page} lacks {right}");
        fs::write(&path, text.replace(right, wrong)).unwrap();
    }
    let checked = tool("tsc").output().unwrap();
    let errors = String::from_utf8_lossy(&checked.stdout);
    assert!(!checked.status.success());
    for (.., name) in typos {
        assert!(errors.contains(name), "{name} is accepted:\n{errors}");
    }
}
