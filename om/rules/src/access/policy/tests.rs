use serde_json::{Value, json};

use super::*;

fn caller(user: &str) -> Identity {
    Identity {
        user: user.to_owned(),
        address: "10.1.2.3".parse().ok(),
        ..Default::default()
    }
}

fn policy(effect: &str, condition: &Value) -> crate::error::Result<Policy> {
    let statement = json!({"Effect": effect, "Principal": "*", "Action": "s3:PutObject", "Resource": "*", "Condition": condition});
    document::parse(&json!({"Statement": statement}).to_string(), Some("b"))
}

fn takes_effect(effect: &str, condition: &Value, facts: Option<&RequestFacts>) -> bool {
    let question = Question {
        caller: &caller("bilbo"),
        action: "putobject",
        is_versioned: false,
        has_versions: false,
        resource: "/key",
        prefix: None,
        version: None,
        tags: Some(&[]),
        facts,
        time_s: 86_400,
    };
    evaluate(&policy(effect, condition).unwrap(), &question) != Effect::Silent
}

#[test]
fn wildcards_match_any_text_except_in_variables() {
    for (pattern, text, expected) in [
        ("*", "", true),
        ("/*", "", false),
        ("/a*b*b", "/abb", true),
        ("/a*b*b", "/ab", false),
        ("a*a", "a", false),
        ("a?", "aü", true),
        ("a?", "a", false),
        ("a?", "abc", false),
        ("*a?c*?", "aaxcd", true),
        ("*a?c*?", "aaxc", false),
        ("${*}${?}${$}", "*?$", true),
        ("${*}", "a", false),
        ("${AWS:UserId, 'guest'}", "bilbo", true),
        ("/home/${aws:username}/*", "/home/bilbo/x", true),
        ("/home/${aws:username}/*", "/home/frodo/x", false),
    ] {
        assert_eq!(
            matches(pattern, text, &caller("bilbo")),
            expected,
            "{pattern} {text}"
        );
    }
    assert!(!matches("/${aws:username}", "/bilbo", &caller("*")));
}

#[test]
fn operators_treat_present_and_absent_keys_as_aws_does() {
    let mut facts = RequestFacts::of_transport(true);
    facts.add("s3:x-amz-acl", "private");
    facts.add("s3:object-lock-retain-until-date", "1970-01-12T00:00:00Z");
    facts.add(keys::KMS_KEY, "any:alias/bilbo/");
    facts.add_tag("Team", "a");
    facts.add_tag("stage", "b");
    #[rustfmt::skip]
    let cases = [
        ("Bool", "aws:SecureTransport", json!(true), true),
        ("Bool", "aws:SecureTransport", json!("False"), false),
        ("NumericLessThan", "s3:TlsVersion", json!(1.2), false),
        ("StringEquals", "s3:x-amz-acl", json!("p*"), false),
        ("StringEqualsIgnoreCase", "s3:x-amz-acl", json!("PRIVATE"), true),
        ("StringNotEquals", "s3:x-amz-acl", json!(["a", "private"]), false),
        ("StringNotEquals", "aws:Referer", json!("a"), true),
        ("StringLike", "aws:Referer", json!("*"), false),
        ("StringLikeIfExists", "aws:Referer", json!("a"), true),
        ("StringLikeIfExists", "s3:x-amz-acl", json!("a"), false),
        ("Null", "aws:Referer", json!(true), true),
        ("Null", "s3:RequestObjectTag/Team", json!(true), false),
        ("ForAllValues:StringEquals", "s3:RequestObjectTagKeys", json!("Team"), false),
        ("ForAnyValue:StringEquals", "s3:RequestObjectTagKeys", json!("Team"), true),
        ("ForAllValues:StringEquals", "aws:Referer", json!("a"), true),
        ("ForAnyValue:StringNotEquals", "aws:Referer", json!("a"), false),
        ("DateLessThan", "aws:CurrentTime", json!("1970-01-02T01:00:00+01:00"), false),
        ("DateLessThanEquals", "aws:CurrentTime", json!("1970-01-02"), true),
        ("DateGreaterThan", "s3:object-lock-retain-until-date", json!("1970-01-11"), true),
        ("NumericEquals", "s3:object-lock-remaining-retention-days", json!(10), true),
        ("StringEquals", keys::KMS_KEY, json!("bilbo"), true),
        ("StringEquals", keys::KMS_KEY, json!("alias/frodo"), false),
        ("StringEquals", keys::KMS_KEY, json!("alias/${aws:username}"), true),
        ("ArnLike", keys::KMS_KEY, json!("arn:aws:kms:*:1:key/bil*"), true),
        ("ArnLike", "aws:PrincipalArn", json!("arn:aws:iam::1:user/bil*"), true),
        ("NotIpAddressIfExists", "aws:SourceIp", json!("10.0.0.0/8"), false),
    ];
    for (operator, key, values, expected) in cases {
        let condition = json!({operator: {key: values}});
        for effect in ["Allow", "Deny"] {
            assert_eq!(
                takes_effect(effect, &condition, Some(&facts)),
                expected,
                "{condition}"
            );
        }
    }
}

#[test]
fn a_gateway_that_sends_no_facts_bypasses_no_condition() {
    for operator in ["StringEquals", "StringNotEquals"] {
        let condition = json!({operator: {"s3:x-amz-acl": "private"}});
        assert!(takes_effect("Deny", &condition, None));
        assert!(!takes_effect("Allow", &condition, None));
    }
}

#[test]
fn conditions_that_cannot_work_are_refused() {
    for condition in [
        json!({"StringEquals": {"aws:SourceIp": "10.0.0.1"}}),
        json!({"StringEquals": {"s3:delimiter": "/"}}),
        json!({"NumericLessThan": {"s3:TlsVersion": 1.3}}),
        json!({"DateLessThan": {"aws:CurrentTime": "soon"}}),
        json!({"NullIfExists": {"aws:Referer": true}}),
        json!({"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::1:role/a"}}),
    ] {
        assert!(policy("Deny", &condition).is_err(), "{condition}");
    }
}

#[test]
fn only_a_required_fixed_name_makes_a_policy_private() {
    for (condition, expected) in [
        (json!({"StringEquals": {"aws:username": "a"}}), false),
        (json!({"StringEqualsIfExists": {"aws:username": "a"}}), true),
        (json!({"StringLike": {"aws:username": "???"}}), true),
        (json!({"Null": {"aws:username": true}}), true),
        (json!({"StringEquals": {"aws:Referer": "a"}}), true),
    ] {
        assert_eq!(
            is_public(&policy("Allow", &condition).unwrap()),
            expected,
            "{condition}"
        );
    }
}

#[test]
fn a_directory_is_covered_only_by_a_statement_about_all_its_keys() {
    let tagged = json!({"StringEquals": {"s3:ExistingObjectTag/team": "a"}});
    let local = json!({"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}});
    let remote = json!({"IpAddress": {"aws:SourceIp": "11.0.0.0/8"}});
    let tags = [KeyValue {
        key: "team".to_owned(),
        value: Some("a".to_owned()),
    }];
    for (field, resource, condition, expected) in [
        ("Resource", "b/*", &json!({}), true),
        ("Resource", "b/home/${aws:username}/*", &local, true),
        ("Resource", "b/*", &remote, false),
        ("Resource", "b/*", &tagged, false),
        ("Resource", "b/home/bilbo/dir", &json!({}), false),
        ("Resource", "b/home/bilbo/dir/a*", &json!({}), false),
        ("Resource", "b/*r", &json!({}), false),
        ("NotResource", "b/home/*", &json!({}), false),
    ] {
        let resource = format!("arn:aws:s3:::{resource}");
        let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", field: resource, "Condition": condition});
        let policy = document::parse(&json!({"Statement": statement}).to_string(), Some("b"));
        let question = Question {
            caller: &caller("bilbo"),
            action: "getobject",
            is_versioned: false,
            has_versions: false,
            resource: "/home/bilbo/dir",
            prefix: None,
            version: None,
            tags: Some(&tags),
            facts: None,
            time_s: 0,
        };
        let found = allows_all_below(&policy.unwrap(), &question);
        assert_eq!(found, expected, "{statement}");
    }
}

#[test]
fn a_renamed_directory_gains_nothing_from_a_pattern_for_last_names() {
    for (pattern, from, to, gains) in [
        ("/*.jpg", "a/", "b/", false),
        ("/*.jpg", "a/", ".Trash/bilbo/Current/a/", false),
        ("/photos/*.jpg", "photos/a/", "photos/b/", false),
        ("/photos/*.jpg", "a/", "photos/a/", true),
        ("/*b/x.jpg", "a/", "b/", true),
        ("/*b?x.jpg", "a/", "b/", true),
        ("/*b*.jpg", "a/", "b/", true),
        ("/${aws:username}/*.jpg", "a/", "bilbo/", true),
    ] {
        let statements = vec![Statement {
            resources: vec![pattern.to_owned()],
            ..Default::default()
        }];
        let found = may_allow_more(&Policy { statements }, [from, to], &caller("bilbo"));
        assert_eq!(found, gains, "{pattern} {from} {to}");
    }
}
