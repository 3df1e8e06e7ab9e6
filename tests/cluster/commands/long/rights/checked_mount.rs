//! The long tests of [`crate::rights::checked_mount`].

use std::fs;

use crate::rights::checked_mount::Checked;
use crate::rights::{MEMBER, OTHER, OWNER, Secure};

#[test]
fn each_refusal_on_a_shared_mount_is_audited_although_the_owner_has_filled_its_caches() {
    let checked = Checked::new(Secure::start());
    assert!(checked.may(OWNER, "ls -lR . && cat */dir/key && test -w tree/dir/key"));
    checked.secure.ok(OWNER, "sh snapshot create vol/tree old");
    assert!(checked.may(OWNER, "grep secret tree/.snapshot/old/dir/key"));
    for script in [
        "stat tree/dir/key",
        "stat flat/dir/key",
        "cat tree/.snapshot/old/dir/key",
        "ls tree",
    ] {
        checked.refused(OTHER, script);
    }
    assert!(checked.may(
        MEMBER,
        "cat tree/dir/key flat/dir/key tree/.snapshot/old/dir/key && ls tree/dir flat/dir && ! test -w tree/dir/key"
    ));
    assert!(checked.may(OWNER, "mkdir flat/.snapshot/old && chmod 700 */dir && mkdir tree/.snapshot/shut && chmod 750 */dir"));
    assert!(checked.may(
        MEMBER,
        "cat tree/dir/.snapshot/*/key flat/dir/.snapshot/*/key"
    ));
    checked.refused(MEMBER, "cat tree/dir/.snapshot/shut/key");
    let changes = [
        "mkdir B/.snapshot/new",
        "rmdir B/.snapshot/old",
        "echo x >>B/dir/key",
        "echo x >B/dir/new",
        "truncate -s 0 B/dir/key",
        "rm -f B/dir/key",
        "mv B/dir/key B/dir/moved",
        "mkdir B/dir/new",
        "chmod 666 B/dir/key",
        "chown games B/dir/key",
        "touch -c -d 2001-01-01 B/dir/key",
    ];
    for (script, bucket) in changes
        .iter()
        .flat_map(|script| [(script, "tree"), (script, "flat")])
    {
        checked.refused(MEMBER, &script.replace('B', bucket));
    }
    for script in [
        "ln tree/dir/key tree/link",
        "ln -s key tree/dir/link",
        "mkdir bucket",
        "mkdir ../volume",
    ] {
        checked.refused(MEMBER, script);
    }
    assert!(checked.may(OWNER, "mkfifo -m 640 tree/dir/pipe && true <>tree/dir/pipe"));
    checked.refused(MEMBER, "true <>tree/dir/pipe");
    // The search of PATH goes on after EACCES, but not after EPERM.
    assert!(checked.may(OTHER, "PATH=$PWD/tree/dir:$PATH /usr/bin/env true"));
    checked.refused(OWNER, "chown games tree/dir/key");
    checked.refused(OWNER, "chgrp staff tree/dir/key");
    for bucket in ["tree", "flat"] {
        assert_eq!(
            checked
                .secure
                .ok(OWNER, &format!("sh key cat vol/{bucket}/dir/key")),
            "secret\n"
        );
    }
    let own = "cd tree/dir && echo true >run && ! test -x run && chmod 750 run && ./run && mv run ran && rm ran";
    assert!(checked.may(OWNER, own));
}

#[test]
fn buffered_changes_are_audited_and_bind_the_next_call_of_another_user() {
    let checked = Checked::new(Secure::start());
    let (secure, mut round) = (&checked.secure, 0);
    let commands = || {
        let verbs = ["Create", "Commit", "SetAttr", "Unlink", "Batch"];
        verbs
            .map(|verb| secure.cluster.om_requests(verb))
            .iter()
            .sum::<u64>()
    };
    // A starved mount loses its lease.
    ozone_tests::wait::wait_for(std::time::Duration::from_secs(120), || {
        round += 1;
        let before = commands();
        let script = format!(
            "mkdir tree/{round} && cd tree/{round} && for n in $(seq 30); do echo x >f$n && chmod 640 f$n || exit; done && rm f* && sync ."
        );
        assert!(checked.may(OWNER, &script));
        let logged = commands() - before;
        (logged < 15)
            .then_some(())
            .ok_or(format!("{logged} commands for 120 changes"))
    });
    for change in ["CHECK_CREATE", "CHECK_SET_ATTR", "CHECK_UNLINK"] {
        secure.await_audit(&[OWNER, change, "/f"]);
    }
    for (change, attempt) in [
        ("echo x >a && chmod 600 a", "cat a"),
        ("mkdir b && chmod 700 b", "ls b"),
        ("echo x >c", "chmod 666 c"),
        ("echo x >d", "rm -f d"),
        ("mkdir e", "touch e/new"),
        ("chmod 1777 . && echo x >f", "chmod 666 f"),
        ("echo x >g", "rm -f g"),
    ] {
        assert!(checked.may(OWNER, &format!("umask 022 && cd tree/dir && {change}")));
        assert!(
            !checked.may(MEMBER, &format!("cd tree/dir && {attempt}")),
            "{attempt}"
        );
    }
    // The refused create follows a queued change of the same user.
    checked.refused(MEMBER, "cd tree/dir && echo x >queued && echo x >e/new");
    checked.refused(MEMBER, "echo x >tree/dir/own && chown root tree/dir/own");
    assert!(checked.may(
        MEMBER,
        "cd tree/dir && echo x >run && chmod 4755 run && ! test -u run"
    ));
    assert!(checked.may(MEMBER, "echo kept >tree/dir/last"));
    secure.ok(
        OWNER,
        &format!("sh volume removeacl -a user:{MEMBER}:r vol"),
    );
    assert_eq!(secure.ok(OWNER, "sh key cat vol/tree/dir/last"), "kept\n");
}

#[test]
fn policies_and_prefix_acls_hold_on_a_shared_mount() {
    let checked = Checked::new(Secure::shared());
    let secure = &checked.secure;
    let vol = secure.cluster.volume();
    assert!(checked.may(MEMBER, "cat tree/dir/key"));
    let deny = format!(
        r#"{{"Statement": [{{"Sid": "Closed", "Effect": "Deny", "Principal": {{"AWS": "{MEMBER}"}},
            "Action": "s3:GetObject", "Resource": "arn:aws:s3:::tree/dir/*"}}]}}"#
    );
    fs::write(secure.cluster.scratch().join("policy"), deny).unwrap();
    secure.ok(OWNER, &format!("s3 setpolicy {vol}/tree policy"));
    checked.refused(MEMBER, "cat tree/dir/key");
    secure.await_audit(&[MEMBER, "statement Closed of the bucket policy denies it"]);

    checked.refused(MEMBER, "echo mine >tree/dir/new");
    secure.ok(
        OWNER,
        &format!("sh prefix addacl -a user:{MEMBER}:c {vol}/tree/dir/"),
    );
    assert!(checked.may(MEMBER, "echo mine >tree/dir/new"));
    assert_eq!(
        secure.ok(OWNER, &format!("sh key cat {vol}/tree/dir/new")),
        "mine\n"
    );
}
