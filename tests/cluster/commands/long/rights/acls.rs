//! The long tests of [`crate::rights::acls`].

use std::fs;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use crate::rights::acls::create_bucket;
use crate::rights::{ADMIN, OTHER, OWNER, Secure, script_as};

#[test]
fn a_chmod_that_shuts_out_other_users_leaves_a_grantee_only_its_entry() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    for (dir, modes) in [("once", "770"), ("twice", "707 770")] {
        let dir = format!("{vol}/bucket/{dir}");
        assert!(secure.may_in_mount(ADMIN, &format!("mkdir -m 777 {dir}")));
        secure.ok(ADMIN, &format!("sh key addacl -a user:{OTHER}:rl {dir}/"));
        let may_create = |name: &str| {
            [
                secure.may(OTHER, &format!("sh key put {dir}/{name}-put input")),
                secure.may_in_mount(OTHER, &format!("touch {dir}/{name}")),
            ]
        };
        assert_eq!(may_create("before"), [true; 2]);
        let script = format!("for mode in {modes}; do chmod $mode {dir}; done");
        assert!(secure.may_in_mount(ADMIN, &script));
        assert_eq!(may_create("after"), [false; 2], "{modes}");
        assert!(secure.may_in_mount(OTHER, &format!("ls {dir}")));
    }
}

#[test]
fn buffering_does_not_change_the_effect_of_chown_and_chmod_on_native_entries() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    let bucket = secure.cluster.mountpoint().join(format!("{vol}/bucket"));
    for (n, first) in [format!("chown {OWNER}:"), "chmod 700".into()]
        .iter()
        .enumerate()
    {
        let [buffered, synced] = ["true", "sync"].map(|between| {
            let dir = format!("{vol}/bucket/{between}{n}");
            let script = format!("mkdir -m 770 {dir} && chown {OTHER}: {dir}");
            assert!(secure.may_in_mount(ADMIN, &script));
            secure.ok(ADMIN, &format!("sh key addacl -a user:{OTHER}:rl {dir}/"));
            secure.cluster.await_delegation(&bucket);
            let script = format!("cd {dir} && {first} . && {between} . && chmod 777 .");
            assert!(secure.may_in_mount(ADMIN, &script));
            let posix = script_as(ADMIN, &bucket, &format!("getfacl -c {between}{n}")).output();
            let native = secure.ok(ADMIN, &format!("sh key getacl {dir}/"));
            (String::from_utf8(posix.unwrap().stdout).unwrap(), native)
        });
        assert_eq!(buffered, synced, "{first}");
    }
}

#[test]
fn chmod_and_addacl_change_the_same_rights_and_survive_a_kill() {
    let mut secure = Secure::start();
    create_bucket(&secure);
    secure.ok(OWNER, "sh key put vol/bucket/key input");
    let file = secure.cluster.mountpoint().join("vol/bucket/key");
    let may_read = |secure: &Secure| {
        [
            secure.may(OTHER, "sh key cat vol/bucket/key"),
            secure.may_in_mount(OTHER, "cat vol/bucket/key"),
        ]
    };
    assert_eq!(may_read(&secure), [false; 2]);
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    assert_eq!(may_read(&secure), [true; 2]);
    assert!(
        secure
            .ok(OWNER, "sh key getacl vol/bucket/key")
            .contains("WORLD")
    );
    secure.ok(OWNER, "sh key removeacl -a world::r vol/bucket/key");
    assert_eq!(may_read(&secure), [false; 2]);

    secure.ok(
        OWNER,
        &format!("sh key addacl -a user:{OTHER}:r vol/bucket/key"),
    );
    assert_eq!(may_read(&secure), [true; 2]);
    secure.cluster.kill9();
    secure.cluster.restart();
    assert_eq!(may_read(&secure), [true; 2]);
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    assert_eq!(may_read(&secure), [false; 2]);
}

#[test]
fn tools_use_an_existing_bucket_without_the_right_to_create_it() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a user:{OTHER}:c {vol}/bucket"),
    );
    secure.ok(
        OTHER,
        &format!("freon ockg -v {vol} -b bucket -n 3 -s 100000 -p load"),
    );
    secure.ok(
        OTHER,
        &format!("freon ockv -v {vol} -b bucket -n 3 -p load"),
    );
    secure.ok(OTHER, &format!("fs -mkdir -p /{vol}/bucket/a/b"));
    secure.ok(OTHER, &format!("fs -put input /{vol}/bucket/a/b/key"));
    secure.ok(OTHER, &format!("fs -rm -r -skipTrash /{vol}/bucket/a"));
}

#[test]
fn under_a_policy_or_a_prefix_acl_a_rename_needs_more_than_the_right_to_delete() {
    let secure = Secure::start();
    create_bucket(&secure);
    let grant =
        |kind, rights, name| format!("{kind} addacl -a user:{OTHER}:{rights} vol/bucket/{name}");
    let put = |key| format!("key put vol/bucket/{key} input");
    secure.execute(OWNER, ["none", "read", "both", "dir/key"].map(put));
    let grants = [
        ("bucket", "cd", ""),
        ("key", "r", "read"),
        ("key", "rw", "both"),
        ("key", "rw", "dir"),
    ];
    secure.execute(
        OWNER,
        grants.map(|(kind, rights, name)| grant(kind, rights, name)),
    );
    assert!(secure.may_in_mount(OTHER, "mkdir vol/bucket/own"));
    let renamed = || {
        let rename = |from: &str, to: &str| {
            secure.may(OTHER, &format!("sh key rename vol/bucket {from} {to}"))
        };
        let names = ["none", "read", "both", "dir", "own"].into_iter();
        Vec::from_iter(names.filter(|name| rename(name, "moved") && rename("moved", name)))
    };
    assert_eq!(renamed(), ["none", "read", "both", "dir", "own"]);

    let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::bucket/moved*"}}"#;
    fs::write(secure.cluster.scratch().join("policy"), policy).unwrap();
    secure.ok(OWNER, "s3 setpolicy vol/bucket policy");
    assert_eq!(renamed(), ["both", "own"]);

    secure.ok(OWNER, "s3 deletepolicy vol/bucket");
    secure.execute(OWNER, [grant("prefix", "r", "elsewhere/")]);
    assert_eq!(renamed(), ["both", "own"]);
}

#[test]
fn neither_a_shared_path_nor_a_parent_directory_gives_rights_on_the_keys_of_others() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    secure.ok(
        OWNER,
        &format!("sh bucket addacl -a user:{OTHER}:c {vol}/bucket"),
    );
    secure.ok(
        OTHER,
        &format!("sh key put {vol}/bucket/home/other/first input"),
    );
    secure.ok(
        OWNER,
        &format!("sh key put {vol}/bucket/home/owner/key input"),
    );
    assert!(!secure.may(OTHER, &format!("sh key delete {vol}/bucket/home/owner/key")));
    assert!(!secure.may(
        OTHER,
        &format!("fs -rm -r -skipTrash /{vol}/bucket/home/owner")
    ));
    assert!(secure.may(
        OTHER,
        &format!("fs -rm -r -skipTrash /{vol}/bucket/home/other")
    ));

    assert!(secure.may_in_mount(OTHER, &format!("mkdir -m 777 {vol}/bucket/trap")));
    assert!(secure.may_in_mount(
        OWNER,
        &format!("mkdir -m 700 {vol}/bucket/trap/private && echo > {vol}/bucket/trap/private/key")
    ));
    assert!(!secure.may(OTHER, &format!("fs -rm -r -skipTrash /{vol}/bucket/trap")));
    secure.ok(OWNER, &format!("sh key cat {vol}/bucket/trap/private/key"));
}

#[test]
fn publishing_and_unpublishing_leaves_the_other_entries() {
    let secure = Secure::shared();
    let vol = create_bucket(&secure);
    secure.ok(OWNER, &format!("sh key put {vol}/bucket/key input"));
    let acl = || secure.ok(OWNER, &format!("sh key getacl {vol}/bucket/key"));
    let before = acl();
    for entry in ["world::r", "anonymous::r"] {
        secure.ok(OWNER, &format!("sh key addacl -a {entry} {vol}/bucket/key"));
        secure.ok(
            OWNER,
            &format!("sh key removeacl -a {entry} {vol}/bucket/key"),
        );
        assert_eq!(acl(), before, "{entry}");
    }
}
