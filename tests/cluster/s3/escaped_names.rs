//! The names of a filesystem bucket that are not UTF-8.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::refusals::store;

#[test]
fn a_name_that_is_no_text_is_listed_read_written_and_deleted_under_an_escape() {
    let store = store("latin");
    let root = store.cluster.mountpoint().join("s3v").join(&store.bucket);
    let path = |name: &[u8]| root.join(OsStr::from_bytes(name));
    fs::create_dir(path(b"d\xe9")).unwrap();
    let files: [(&[u8], &str); 4] = [
        (b"%FC", "%FC"),
        (b"Gr\xfc\xdfe", "Gr␛FC␛DFe"),
        ("Gr␛FC".as_bytes(), "Gr␛E2␛90␛9BFC"),
        (b"d\xe9/15:00", "d␛E9/15:00"),
    ];
    for (name, key) in files {
        fs::write(path(name), key).unwrap();
    }
    let call = |method, key: &str, body: &[u8]| {
        let key = utf8_percent_encode(key, &const { CONTROLS.add(b'%').add(b':') }).to_string();
        store.call((method, &key, &[]), &[], body)
    };

    // With one key on each page, each escape is the start of a page too.
    let mut listed = vec![String::new()];
    loop {
        let after = listed.last().unwrap().clone();
        let page = store.call(
            ("GET", "", &[("marker", &after), ("max-keys", "1")]),
            &[],
            b"",
        );
        listed.push(page.element("Key").to_owned());
        if page.element("IsTruncated") == "false" {
            break;
        }
    }
    assert_eq!(
        listed[1..],
        ["%FC", "Gr␛E2␛90␛9BFC", "Gr␛FC␛DFe", "d␛E9/", "d␛E9/15:00"]
    );
    for (_, key) in files {
        assert_eq!(call("GET", key, b"").body, key.as_bytes());
    }
    assert_eq!(call("GET", "d␛E9/15␛3A00", b"").status, 200);

    let bucket = format!("/s3v/{}", store.bucket);
    let shell = |words: &[&str]| store.cluster.succeed(words);
    assert!(shell(&["sh", "key", "list", &bucket]).contains("Gr␛FC␛DFe"));
    shell(&[
        "fs",
        "-cp",
        &format!("{bucket}/d*"),
        &format!("{bucket}/c␛E9"),
    ]);
    shell(&[
        "fs",
        "-mv",
        &format!("{bucket}/Gr␛FC␛DFe"),
        &format!("{bucket}/c␛E9"),
    ]);
    assert!(path(b"c\xe9/15:00").exists() && path(b"c\xe9/Gr\xfc\xdfe").exists());

    assert_eq!(call("PUT", "new␛FF", b"text").status, 200);
    assert_eq!(fs::read(path(b"new\xff")).unwrap(), b"text");
    assert_eq!(call("DELETE", "new␛FF", b"").status, 204);
    assert!(!path(b"new\xff").exists());
}
