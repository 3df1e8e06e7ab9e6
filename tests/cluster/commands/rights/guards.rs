//! The settings of a bucket on a mount with default options.

use ozone_tests::s3::S3;
use serde_json::json;

use super::listings::shared_buckets;
use super::{ADMIN, OTHER, OWNER, Signed};

fn set_policy(admin: &S3, bucket: &str) {
    let statement = |effect: &str, keys: &str| json!({"Effect": effect, "Principal": {"AWS": OTHER}, "Action": "s3:*", "Resource": format!("arn:aws:s3:::{bucket}/{keys}")});
    let policy = json!({"Statement": [statement("Allow", "home/*"), statement("Deny", "hr/*")]});
    assert!(
        admin
            .signed(&format!("PUT /{bucket}?policy|{policy}"))
            .status
            < 300
    );
}

#[test]
fn a_new_policy_binds_a_mount_that_has_cached_the_files() {
    let (secure, [tree, flat]) = shared_buckets();
    let admin = secure.s3(ADMIN);
    for bucket in [&tree, &flat] {
        let may = |user, script| {
            secure.may_in_mount(user, &format!("cd s3v/{bucket} && umask 0 && {script}"))
        };
        assert!(may(
            OWNER,
            "mkdir hr home team old && echo x | tee hr/pay old/pay team/diary && chmod 600 team/diary"
        ));
        assert!(may(ADMIN, "chmod -t . && mkdir .snapshot/first"));
        assert!(may(OTHER, "cat hr/pay old/pay && echo x >own"));
        set_policy(&admin, bucket);
        assert!(may(ADMIN, "mv old hr/"));
        for script in [
            "cat hr/pay",
            "cat hr/old/pay",
            "cat .snapshot/first/hr/pay",
            "cat hr/.snapshot/first/pay",
            "rm hr/pay",
            "echo >>hr/pay",
            "echo >hr/new",
            "mkdir hr/new",
            "touch -c hr/pay",
            "ln hr/pay link",
            "mv hr/pay .",
            "mv hr open",
            "mv own hr/",
            "mv team/diary home/",
            "mv team home/",
        ] {
            assert!(!may(OTHER, script), "{bucket}: {script}");
        }
        assert!(may(OTHER, "mv own home/ && cat home/own && rm home/own"));
        assert!(may(OWNER, "cat hr/pay"));
        secure.ok(ADMIN, &format!("s3 deletepolicy {bucket}"));
        assert!(may(OTHER, "cat hr/pay"));
        let block = "<PublicAccessBlockConfiguration><IgnorePublicAcls>true</IgnorePublicAcls></PublicAccessBlockConfiguration>";
        assert_eq!(
            admin
                .signed(&format!("PUT /{bucket}?publicAccessBlock|{block}"))
                .status,
            200
        );
        assert!(!may(OTHER, "cat hr/pay || ls hr"));
    }
}

#[test]
fn work_beside_a_denied_prefix_needs_no_checks_by_the_om() {
    let (secure, [tree, flat]) = shared_buckets();
    let admin = secure.s3(ADMIN);
    let before = secure.cluster.om_requests("CheckAccess");
    for bucket in [&tree, &flat] {
        set_policy(&admin, bucket);
        let work =
            "mkdir -p a/b && for n in $(seq 200); do echo x >a/b/$n; done && cat a/b/* && rm -r a";
        assert!(secure.may_in_mount(OTHER, &format!("cd s3v/{bucket} && {work}")));
    }
    let checks = secure.cluster.om_requests("CheckAccess") - before;
    assert!((1..100).contains(&checks), "{checks}");
}

#[test]
fn a_denial_of_one_action_refuses_only_its_calls() {
    let (secure, [tree, flat]) = shared_buckets();
    let admin = secure.s3(ADMIN);
    for bucket in [&tree, &flat] {
        let deny = |action: &str, dir: &str| json!({"Effect": "Deny", "Principal": {"AWS": OTHER}, "Action": action, "Resource": format!("arn:aws:s3:::{bucket}/{dir}/*")});
        let policy = json!({"Statement": [deny("s3:PutObjectAcl", "kept"), deny("s3:DeleteObject", "kept"), deny("s3:PutObject", "closed")]});
        assert!(
            admin
                .signed(&format!("PUT /{bucket}?policy|{policy}"))
                .status
                < 300
        );
        let may = |script| secure.may_in_mount(OTHER, &format!("cd s3v/{bucket} && {script}"));
        let rename =
            "echo x >new && chmod 600 new && perl -e 'rename(q(new), q(kept/file)) or die $!'";
        assert!(
            may("mkdir kept") && may(rename) && may("echo y >>kept/file"),
            "{bucket}"
        );
        for script in [
            rename,
            "chmod 644 kept/file",
            "setfacl -m u:man:r kept/file",
        ] {
            assert!(!may(script), "{bucket}: {script}");
        }
    }
    assert!(!secure.may_in_mount(OTHER, &format!("mkdir s3v/{flat}/closed")));
}

#[test]
fn an_acl_with_an_empty_mask_excludes_its_users_on_a_mount() {
    let (secure, [tree, _]) = shared_buckets();
    let may = |user, script: &str| secure.may_in_mount(user, &format!("cd s3v/{tree} && {script}"));
    assert!(may(
        ADMIN,
        &format!(
            "mkdir -m 707 d && echo x >d/f && chmod 666 d/f && setfacl -m u:{OTHER}:- d && mkdir .snapshot/old"
        )
    ));
    for script in [
        "cat d/f",
        "ls d",
        "touch d/new",
        "ln d/f link",
        "cat .snapshot/old/d/f",
        "cat d/.snapshot/old/f",
    ] {
        assert!(!may(OTHER, script) && may(OWNER, script), "{script}");
    }
}

#[test]
fn the_owner_of_a_directory_cannot_move_the_private_file_of_another_user_under_a_grant() {
    let (secure, [tree, flat]) = shared_buckets();
    let admin = secure.s3(ADMIN);
    for bucket in [&tree, &flat] {
        set_policy(&admin, bucket);
        let may = |user, script| {
            secure.may_in_mount(user, &format!("cd s3v/{bucket} && umask 0 && {script}"))
        };
        assert!(may(OTHER, "mkdir -p home team/inner && echo x >team/own"));
        assert!(may(OWNER, "umask 77 && echo x >team/inner/diary"));
        let rename = "perl -e 'rename(q(team), q(home/team)) or die $!'";
        assert!(!may(OTHER, rename), "{bucket}");
        assert!(
            *bucket == flat
                || !secure.may(OTHER, &format!("sh key rename s3v/{tree} team home/team"))
        );
        assert!(
            may(OWNER, "chmod 666 team/inner/diary") && may(OTHER, rename),
            "{bucket}"
        );
    }
}
