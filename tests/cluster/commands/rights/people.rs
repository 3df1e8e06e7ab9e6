//! Groups, named policies and the details of keys, through S3.

use serde_json::{Value, json};

use super::listings::{own_buckets, shared_buckets};
use super::*;

impl Secure {
    fn refusal(&self, user: &str, line: &str) -> String {
        let output = self.command(user, line).output().unwrap();
        assert!(!output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Writes a policy with one statement to the file `name`.
    fn write_policy(&self, name: &str, effect: &str, action: &str, resource: &str) {
        let statement = json!({"Effect": effect, "Action": action, "Resource": format!("arn:aws:s3:::{resource}")});
        let document = json!({ "Statement": statement }).to_string();
        fs::write(self.cluster.scratch().join(name), document).unwrap();
    }

    fn further_key(&self, creator: &str, options: &str) -> S3 {
        let printed = self.ok(creator, &format!("s3 createkey {options}"));
        S3 {
            endpoint: endpoint(&self.cluster),
            id: value_of(&printed, "awsAccessKey"),
            secret: value_of(&printed, "awsSecret"),
        }
    }
}

#[test]
fn a_group_shares_a_bucket_until_a_member_leaves() {
    let secure = Secure::start_with(ClusterOptions::single_replica(), Login::Certificate);
    let [ann, bo, other] = ["ann", "bo", OTHER].map(|it| secure.s3(it));
    assert!(
        secure
            .refusal(ADMIN, "group add team ann typo")
            .contains("no user or role 'typo'")
    );
    secure.ok(ADMIN, "group add team ann bo --bucket shared");
    assert_eq!(ann.signed("PUT /shared/dir/plan|text").status, 200);
    assert!(bo.signed("GET /shared/dir/plan").text.ends_with("\ntext"));
    assert_eq!(bo.signed("PUT /shared/dir/plan|new").status, 200);
    // Hadoop's jobs commit their output by such renames.
    secure.ok("bo", "fs -mv /s3v/shared/dir /s3v/shared/moved");
    assert!(!secure.may(OTHER, "fs -mv /s3v/shared/moved /s3v/shared/dir"));
    secure.ok("ann", "fs -mv /s3v/shared/moved /s3v/shared/dir");
    assert!(bo.signed("GET /").text.contains("<Name>shared<"));
    assert!(!other.signed("GET /").text.contains("<Name>shared<"));
    for (s3, request) in [
        (&other, "GET /shared/dir/plan"),
        (&bo, "DELETE /shared"),
        (&bo, "DELETE /shared?policy"),
    ] {
        assert!(is_denied(&s3.signed(request)), "{request}");
    }
    for (s3, code) in [
        (&bo, "BucketAlreadyOwnedByYou"),
        (&other, "BucketAlreadyExists"),
    ] {
        assert_eq!(s3.call("PUT", "/shared", b"").code(), code);
    }
    let versions = "--action s3:GetObjectVersion --action s3:DeleteObjectVersion";
    let told = secure.ok(
        "bo",
        &format!("user explain bo s3://shared/dir/plan {versions}"),
    );
    assert!(told.contains("s3:GetObjectVersion is allowed"), "{told}");
    let told = secure.ok("bo", "user explain bo s3://shared/dir/plan");
    assert!(
        told.contains("s3:GetObject is allowed: statement 1 (from the policy share-shared)"),
        "{told}"
    );
    for line in ["user explain ann s3://shared", "group join team games"] {
        assert!(
            secure.refusal("bo", line).contains("administrator"),
            "{line}"
        );
    }

    // The name of a link, or the same name in another volume, gets nothing from the policy.
    secure.execute(
        ADMIN,
        [
            "volume create vol",
            "bucket create vol/shared",
            "key put vol/shared/pay input",
        ]
        .map(String::from),
    );
    secure.write_policy("links", "Allow", "s3:*", "link*");
    secure.ok(ADMIN, "policy set links links");
    secure.ok(ADMIN, "policy attach links --user bo");
    secure.ok(ADMIN, "sh bucket link vol/shared s3v/link");
    assert!(
        !secure.may("bo", "sh key cat vol/shared/pay") && is_denied(&bo.signed("GET /link/pay"))
    );

    assert!(
        secure
            .refusal(ADMIN, "group remove team")
            .contains("has members")
    );
    assert!(
        secure
            .refusal(ADMIN, "policy remove share-shared")
            .contains("is attached")
    );
    secure.ok(ADMIN, "group leave team bo");
    assert!(is_denied(&bo.signed("GET /shared/dir/plan")));
    secure.await_audit(&["REMOVE_MEMBERS", "group team", "user bo"]);

    // The team gets no later bucket of the same name.
    secure.ok(ADMIN, "group add team --bucket brief");
    secure.ok(ADMIN, "sh bucket delete s3v/brief");
    assert_eq!(other.signed("PUT /brief").status, 400);
    let refusal = secure.refusal(ADMIN, "sh bucket create s3v/brief");
    assert!(refusal.contains("share-brief still shares"), "{refusal}");
    secure.ok(ADMIN, "sh bucket create vol/brief");
    secure.ok(ADMIN, "policy detach share-brief --group team");
    assert_eq!(other.signed("PUT /brief").status, 200);
    assert!(is_denied(&ann.signed("PUT /brief/key|text")));
}

#[test]
fn a_named_deny_binds_an_owner_and_follows_no_rename() {
    let secure = own_buckets();
    let owner = secure.s3(OWNER);
    assert!(secure.may_in_mount(
        OWNER,
        "cd s3v/tree && mkdir pay && echo x >pay/may && cat pay/may"
    ));
    assert_eq!(owner.signed("PUT /own").status, 200);
    secure.write_policy("no-pay", "Deny", "s3:GetObject", "*/pay/*");
    secure.write_policy("no-policy", "Deny", "s3:DeleteBucketPolicy", "own");
    for name in ["no-pay", "no-policy"] {
        secure.ok(ADMIN, &format!("policy set {name} {name}"));
        secure.ok(ADMIN, &format!("policy attach {name} --user {OWNER}"));
    }
    assert!(
        secure
            .refusal(ADMIN, "policy attach no-pay --user root")
            .contains("does not bind administrators")
    );
    for script in [
        "cat pay/may",
        "mv pay/may may",
        "mv pay free",
        "ln pay/may may",
    ] {
        assert!(
            !secure.may_in_mount(OWNER, &format!("cd s3v/tree && {script}")),
            "{script}"
        );
    }
    assert!(is_denied(
        &owner.signed("PUT /own/copy|x-amz-copy-source: tree/pay/may")
    ));
    assert!(is_denied(&owner.signed("DELETE /own?policy")));
    secure.ok(ADMIN, &format!("policy detach no-pay --user {OWNER}"));
    assert!(secure.may_in_mount(OWNER, "cat s3v/tree/pay/may"));
}

#[test]
fn a_key_shows_its_details_and_ends_at_once() {
    let (secure, [_, flat]) = shared_buckets();
    let [ann, id] = ["ann", "AKIAOLD"].map(|it| secure.cluster.unique(it));
    secure.write_policy("narrow", "Allow", "s3:*Object", &format!("{flat}/app/*"));
    fs::write(secure.cluster.scratch().join("secret"), "an-old-secret\n").unwrap();
    let options = format!(
        "-u {ann} --id {id} --secret-file secret --name backup --valid 90d --policy narrow"
    );
    let key = secure.further_key(ADMIN, &options);
    assert_eq!((&*key.id, &*key.secret), (&*id, "an-old-secret"));
    assert!(
        secure
            .refusal(ADMIN, &format!("s3 createkey -u bo --id {id}"))
            .contains("already exists")
    );
    assert!(!secure.may("bo", "s3 createkey --id cy"));
    for line in ["s3 revokesecret -y", "s3 setsecret -s another-secret"] {
        assert!(secure.refusal(&id, line).contains("is a key"), "{line}");
    }
    assert_eq!(key.signed(&format!("PUT /{flat}/app/a|x")).status, 200);
    let listed: Value = serde_json::from_str(&secure.ok(&ann, "s3 listkeys --json")).unwrap();
    let shown = &listed[0];
    assert_eq!(
        [&shown["name"], &shown["creator"]],
        ["backup", ADMIN],
        "{listed}"
    );
    assert!(
        shown["policy"].is_object()
            && !shown["expirationTime"].is_null()
            && !shown["lastUseTime"].is_null(),
        "{listed}"
    );
    // The gateway has just cached the key.
    assert_eq!(key.signed(&format!("GET /{flat}/app/a")).status, 200);
    secure.ok(&ann, &format!("s3 deletekey {id}"));
    assert_eq!(key.signed(&format!("GET /{flat}/app/a")).status, 403);

    let brief = secure.further_key(&ann, "--name brief --valid 1s");
    wait_for(Duration::from_secs(60), || {
        (brief.signed("GET /").status != 200)
            .then_some(())
            .ok_or("still valid".to_owned())
    });
}

#[test]
fn a_removed_user_loses_its_keys_and_those_that_it_has_made_for_others() {
    let mut options = ClusterOptions::single_replica();
    options.sets.push("ozone.s3.administrators=keeper".into());
    let secure = Secure::start_with(options, Login::Name);
    let (own, made) = (secure.s3("keeper"), secure.further_key("keeper", "-u ann"));
    secure.ok(ADMIN, "group add team keeper --bucket shared");
    let printed = secure.ok(ADMIN, "user disable keeper");
    assert!(
        printed.contains(&made.id) && printed.contains("--revoke-made-keys"),
        "{printed}"
    );
    assert_eq!(made.signed("GET /").status, 200);
    secure.ok(ADMIN, "user remove keeper --revoke-made-keys");
    assert_eq!(made.signed("GET /").status, 403);
    assert!(
        !secure.ok(ADMIN, "user list").contains("keeper")
            && !secure.may("keeper", "sh bucket list s3v")
    );
    assert!(
        secure
            .refusal(ADMIN, "role add keeper")
            .contains("already exists")
    );
    secure.ok(ADMIN, "user enable keeper");
    assert_eq!(own.signed("GET /").status, 403);
    assert!(!secure.may("keeper", "sh key list s3v/shared"));
    secure.ok(ADMIN, "group remove team");
}

#[test]
fn an_attachment_that_would_lock_a_group_out_is_refused() {
    let secure = own_buckets();
    secure.ok(ADMIN, &format!("group add team {OWNER}"));
    secure.write_policy(
        "long",
        "Allow",
        "s3:GetObject",
        &format!("flat/{}", "a".repeat(19_000)),
    );
    for n in 0..4 {
        secure.ok(ADMIN, &format!("policy set p{n} long"));
        let line = format!("policy attach p{n} --group team");
        match n {
            3 => assert!(secure.refusal(ADMIN, &line).contains("would take over")),
            _ => drop(secure.ok(ADMIN, &line)),
        }
    }
    assert!(secure.may(OWNER, "sh key list s3v/flat"));
}

#[test]
fn a_new_role_does_not_take_the_name_of_a_user_without_a_record() {
    let secure = Secure::shared_with(ClusterOptions::single_replica(), Login::Name);
    let [home, carol, dave, erin] =
        ["home", "carol", "dave", "erin"].map(|it| secure.cluster.unique(it));
    for line in [
        format!("sh volume create {home}"),
        format!("sh bucket create {home}/owned --user {carol}"),
        format!("sh bucket addacl {home}/owned --acl user:{dave}:r"),
        format!("role add {erin}"),
    ] {
        secure.ok(ADMIN, &line);
    }
    for name in [&carol, &dave] {
        let refusal = secure.refusal(ADMIN, &format!("role add {name}"));
        assert!(
            refusal.contains(&format!("rights in /{home}/owned")),
            "{refusal}"
        );
    }
    for command in [
        &format!("user add --bucket {home}"),
        "role add",
        "group add",
    ] {
        for name in ["4321", "(anonymous)"] {
            let refusal = secure.refusal(ADMIN, &format!("{command} {name}"));
            assert!(refusal.contains("because it stands for"), "{refusal}");
        }
    }
    let refusal = secure.refusal(ADMIN, "group add a/b");
    assert!(refusal.contains("is not a group name"), "{refusal}");
}

#[test]
fn no_change_makes_the_policies_of_a_user_too_large() {
    let secure = Secure::shared_with(ClusterOptions::single_replica(), Login::Name);
    let [ann, team, shared, policy] =
        ["ann", "team", "shared", "policy"].map(|it| secure.cluster.unique(it));
    let s3 = secure.s3(&ann);
    let resources = (0..100).map(|n| format!("arn:aws:s3:::{shared}/{n:0>170}"));
    let statement =
        json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": Vec::from_iter(resources)});
    let document = json!({ "Statement": statement }).to_string();
    fs::write(secure.cluster.scratch().join("large"), document).unwrap();
    secure.write_policy("small", "Allow", "s3:GetObject", &format!("{shared}/*"));
    secure.ok(ADMIN, &format!("group add {team} {ann} --bucket {shared}"));
    for n in 0..5 {
        let file = if n < 4 { "large" } else { "small" };
        secure.ok(ADMIN, &format!("policy set {policy}-{n} {file}"));
        if n != 3 {
            secure.ok(ADMIN, &format!("policy attach {policy}-{n} --user {ann}"));
        }
    }
    for line in [
        format!("policy attach {policy}-3 --user {ann}"),
        format!("policy attach {policy}-3 --group {team}"),
        format!("policy set {policy}-4 large"),
    ] {
        let refusal = secure.refusal(ADMIN, &line);
        assert!(
            refusal.contains(&format!("user {ann} would take over")),
            "{refusal}"
        );
    }
    assert_eq!(s3.signed(&format!("PUT /{shared}/plan|text")).status, 200);
}
