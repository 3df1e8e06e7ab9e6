//! Modes, ACLs and extended attributes, through HttpFS, `ozone fs` and the mount.

use std::os::unix::fs::MetadataExt;

use ozone_tests::Cluster;
use ozone_tests::ozone_fs::{ok, refused};
use ozone_tests::webhdfs::WebHdfs;
use serde_json::json;

fn fs(cluster: &Cluster, line: &str) -> String {
    ok(cluster, &line.split(' ').collect::<Vec<_>>())
}

pub(super) fn modes_owners_and_times_are_those_of_the_mount(cluster: &Cluster, web: &WebHdfs) {
    let dir = cluster.bucket("vol", "modes");
    let stat = |name: &str| dir.join(name).metadata().unwrap();
    web.ok("PUT /vol/modes/d?op=MKDIRS&permission=1777");
    web.ok("PUT /vol/modes/f?op=CREATE&data=true&permission=600&unmaskedpermission=666");
    assert_eq!([stat("d").mode(), stat("f").mode()], [0o41777, 0o100_600]);
    web.ok("PUT /vol/modes/f?op=SETPERMISSION&permission=604");
    web.ok("PUT /vol/modes/f?op=SETTIMES&modificationtime=5000&accesstime=-1");
    web.throws(
        "PUT /vol/modes/f?op=SETPERMISSION&permission=4755",
        "IllegalArgument",
    );
    assert_eq!((stat("f").mode(), stat("f").mtime()), (0o100_604, 5));
    web.ok("PUT /vol/modes/f?op=SETOWNER&owner=ann&group=daemon");
    assert_eq!(fs(cluster, "-stat %u:%g /vol/modes/f"), "ann:daemon\n");
}

pub(super) fn concurrent_changes_of_an_acl_all_stay(cluster: &Cluster, web: &WebHdfs) {
    cluster.bucket("vol", "races");
    web.ok("PUT /vol/races/d?op=MKDIRS");
    let add = |uid| {
        web.ok(&format!(
            "PUT /vol/races/d?op=MODIFYACLENTRIES&aclspec=user:{uid}:r--"
        ))
    };
    std::thread::scope(|scope| {
        for uid in 54_000..54_012 {
            scope.spawn(move || add(uid));
        }
    });
    let entries = &web.ok("GET /vol/races/d?op=GETACLSTATUS")["AclStatus"]["entries"];
    assert_eq!(
        entries.to_string().matches("user:54").count(),
        12,
        "{entries}"
    );
}

pub(super) fn acls_change_as_with_setfacl(cluster: &Cluster, web: &WebHdfs) {
    let acl = |name: &str| {
        let status = &web.ok(&format!("GET /vol/acls/{name}?op=GETACLSTATUS"))["AclStatus"];
        format!("{} {}", status["permission"], status["entries"]).replace('"', "")
    };
    web.ok("PUT /vol/acls/d?op=MKDIRS&permission=750");
    web.ok("PUT /vol/acls/d?op=MODIFYACLENTRIES&aclspec=user:daemon:rwx,default:user:54321:rw-");
    let defaults = "default:user::rwx,default:user:54321:rw-,default:group::r-x,default:mask::rwx,default:other::---";
    assert_eq!(
        acl("d"),
        format!("770 [user:daemon:rwx,group::r-x,{defaults}]")
    );
    web.ok("PUT /vol/acls/d/f?op=CREATE&data=true&permission=644&unmaskedpermission=666");
    assert_eq!(acl("d/f"), "660 [user:54321:rw-,group::r-x]");
    assert_eq!(web.status("/vol/acls/d/f")["aclBit"], true);
    for change in [
        "REMOVEACLENTRIES&aclspec=mask::",
        "SETACL&aclspec=user::rwx",
        "MODIFYACLENTRIES&aclspec=default:user::rwx",
        "MODIFYACLENTRIES&aclspec=user:no-such-user:rwx",
    ] {
        web.throws(&format!("PUT /vol/acls/d/f?op={change}"), "IllegalArgument");
    }
    web.ok("PUT /vol/acls/d?op=REMOVEDEFAULTACL");
    fs(cluster, "-setfacl -x user:daemon /vol/acls/d");
    assert_eq!(acl("d"), "750 [group::r-x]");
    fs(
        cluster,
        "-setfacl -R -m group:daemon:-w-,mask::r--,default:other::r-- /vol/acls/d",
    );
    assert_eq!(
        acl("d/f"),
        "640 [user:54321:rw-,group::r-x,group:daemon:-w-]"
    );
    fs(
        cluster,
        "-setfacl --set user::r--,group::---,other::r-- /vol/acls/d/f",
    );
    fs(cluster, "-setfacl -b /vol/acls/d");
    assert_eq!([acl("d"), acl("d/f")], ["750 []", "404 []"]);
    refused(
        cluster,
        255,
        &["-setfacl", "-m", "user:daemon", "/vol/acls/d"],
    );
}

pub(super) fn only_user_attributes_are_open(cluster: &Cluster, web: &WebHdfs) {
    web.write("/vol/xattrs/f", b"");
    web.ok("PUT /vol/xattrs/f?op=MODIFYACLENTRIES&aclspec=user:root:r--");
    let set = |rest: &str| format!("PUT /vol/xattrs/f?op=SETXATTR&xattr.name={rest}");
    web.ok(&set("user.a&xattr.value=0x00ff&flag=CREATE"));
    web.throws(&set("user.a&flag=CREATE"), "IO");
    web.throws(&set("user.b&flag=REPLACE"), "IO");
    for name in [
        "security.capability",
        "system.posix_acl_access",
        "user.",
        "user.a%00b",
    ] {
        web.throws(&set(name), "IllegalArgument");
    }
    let mut value = [9_u8; 2];
    rustix::fs::getxattr(
        cluster.mountpoint().join("vol/xattrs/f"),
        "user.a",
        &mut value[..],
    )
    .unwrap();
    assert_eq!(value, [0, 255]);
    fs(cluster, "-setfattr -n user.b -v text /vol/xattrs/f");
    assert_eq!(
        fs(cluster, "-getfattr -d /vol/xattrs/f"),
        "# file: /vol/xattrs/f\nuser.a=0sAP8=\nuser.b=\"text\"\n"
    );
    let found = web.ok("GET /vol/xattrs/f?op=GETXATTRS&xattr.name=user.b&encoding=HEX");
    assert_eq!(
        found["XAttrs"],
        json!([{ "name": "user.b", "value": "0x74657874" }])
    );
    fs(cluster, "-setfattr -x user.a /vol/xattrs/f");
    assert_eq!(
        web.ok("GET /vol/xattrs/f?op=LISTXATTRS")["XAttrNames"],
        r#"["user.b"]"#
    );
    web.ok("PUT /vol/xattrs/f?op=REMOVEXATTR&xattr.name=user.b");
    refused(cluster, 1, &["-getfattr", "-n", "user.b", "/vol/xattrs/f"]);
}
