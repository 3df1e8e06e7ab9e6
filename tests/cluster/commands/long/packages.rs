//! The long tests of [`crate::packages`].

use std::fs;
use std::path::Path;

use ozone_tests::cluster::binary;
use ozone_tests::shell::run;

#[test]
fn packages_contain_a_working_binary_and_man_pages() {
    let temp = tempfile::tempdir().unwrap();
    let binary = binary();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/dist.sh");
    let out = temp.path().join("out");
    let paths = [&binary, &out].map(|path| path.to_str().expect("UTF-8"));
    fs::create_dir(temp.path().join("book")).unwrap();
    fs::write(temp.path().join("book/index.html"), "manual").unwrap();
    // Compressing the binary with xz would take most of the test's time.
    let command = [
        "DPKG_DEB_COMPRESSOR_TYPE=gzip",
        "HTML_MANUAL=book",
        script.to_str().expect("UTF-8"),
    ];
    run(temp.path(), "env", &[&command[..], &paths[..]].concat());
    let files: Vec<_> = fs::read_dir(&out)
        .unwrap()
        .map(|e| e.unwrap().path())
        .collect();
    let of = |end: &str| {
        let mut found = files
            .iter()
            .filter(|path| path.to_string_lossy().ends_with(end));
        found.next().expect(end).to_str().expect("UTF-8").to_owned()
    };
    run(
        temp.path(),
        "tar",
        &["xf", &of(".tar.gz"), "--strip-components=1"],
    );
    let version = run(temp.path(), "bin/ozone", &["version"]);
    assert!(version.contains("Ozone (Rust)"), "{version}");
    let (template, key) = (
        "etc/ozone/ozone-site.cluster.xml",
        "ozone.server.default.replication",
    );
    let copies = run(
        temp.path(),
        "bin/ozone",
        &["--conf", template, "getconf", "confKey", key],
    );
    assert_eq!(copies.trim(), "THREE");
    for page in [
        "man1/ozone-sh-key-put.1.gz",
        "man1/ozone-mount.1.gz",
        "man8/mount.ozone.8.gz",
    ] {
        assert!(temp.path().join("share/man").join(page).exists(), "{page}");
    }
    assert!(temp.path().join("docs/guide/mount.md").exists());
    let listed = run(temp.path(), "dpkg-deb", &["-c", &of(".deb")]);
    for file in [
        "./usr/bin/ozone",
        "./usr/sbin/mount.ozone",
        "./usr/share/doc/ozone/docs/operations/recovery.md",
        "./usr/share/doc/ozone/html/index.html",
        "ozone-om.service",
        template,
    ] {
        assert!(listed.contains(file), "{file} is missing:\n{listed}");
    }
}
