//! A mount in its own PID namespace, with the `/proc` of the host.

use std::fs::File;
use std::io::Write;
use std::process::Command;

use ozone_tests::cluster::{SecondMount, binary};
use ozone_tests::shell::run;

use super::fixture::Fixture;

fn mount(fixture: &Fixture) -> SecondMount {
    let (dir, mut command) = (tempfile::tempdir().unwrap(), Command::new("unshare"));
    command.args(["--pid", "--kill-child"]).arg(binary());
    command
        .arg("mount")
        .arg(fixture.cluster.om_address())
        .arg(dir.path());
    command.args(["-o", "allow_other"]);
    fixture.cluster.adopt(SecondMount::spawn(command, dir))
}

/// Returns the start of a command line that runs in the mount's namespace.
fn inside(mount: &SecondMount) -> String {
    format!("nsenter --pid=/proc/{}/ns/pid_for_children", mount.pid())
}

#[test]
fn the_close_of_the_writer_publishes_and_that_of_its_child_does_not() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    let mount = mount(&fixture);
    let root = fixture.root_in(&mount);
    fixture.put("file", b"old");
    let mut file = File::create(root.join("file")).unwrap();
    assert!(Command::new("true").status().unwrap().success());
    assert_eq!(fixture.get("file").unwrap(), b"old");
    file.write_all(b"first half").unwrap();
    // `command` keeps a duplicate open, so no release can publish the object.
    let mut command = Command::new("true");
    command.stdout(file.try_clone().unwrap());
    assert!(command.status().unwrap().success());
    assert_eq!(fixture.get("file").unwrap(), b"old");
    file.write_all(b", second half").unwrap();
    drop(file);
    assert_eq!(fixture.get("file").unwrap(), b"first half, second half");

    let empty = File::create(root.join("empty")).unwrap();
    drop(empty.try_clone().unwrap());
    assert_eq!(fixture.get("empty").unwrap(), b"");

    fixture.put("inner", b"old");
    let show = format!(
        "os.system('{} --set ozone.om.address={} sh key cat {bucket}/inner')",
        binary().display(),
        fixture.cluster.om_address()
    );
    let program = format!(
        "import os; f = open('inner', 'wb', 0); {show}; f.write(b'new'); {show}; f.close(); {show}"
    );
    let line = format!("{} python3 -c \"{program}\"", inside(&mount));
    assert_eq!(run(&root, "sh", &["-c", &line]), "oldoldnew");
}

#[test]
fn a_new_acl_keeps_set_group_id_for_members_and_takes_it_from_the_programs_of_others() {
    let fixture = Fixture::shared();
    let tree = format!("s3v/{}", fixture.cluster.unique("tree"));
    fixture
        .cluster
        .sh(&format!("bucket create --layout fso {tree}"));
    let mount = mount(&fixture);
    let (inside, outside) = (&*inside(&mount), "");
    for (namespace, group, create, expected) in [
        (outside, "mail", "mkdir", "2770"),
        (outside, "news", "touch", "770"),
        (inside, "mail", "touch", "2770"),
        (inside, "news", "mkdir", "770"),
    ] {
        let script = format!(
            "chmod 755 .; {create} it; chown games:mail it; chmod 2770 it
             {namespace} setpriv --reuid games --regid games --groups {group} setfacl -m u:man:rx it
             stat -c %a it; rm -r it"
        );
        let mode = run(&mount.path().join(&tree), "sh", &["-ec", &script]);
        assert_eq!(mode.trim(), expected, "{script}");
    }
}
