//! The condition keys, in lower case, and their values in a request.

use std::borrow::Cow;

use ozone_model::native_acl::Identity;
use ozone_proto::facts;
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::{Condition, ConditionKey, RequestFacts};
use ozone_proto::settings::{LockChange, RetentionMode};
use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime};

use super::Question;

pub(super) const SOURCE_IP: &str = "aws:sourceip";
pub(super) const USER: &str = "aws:username";
pub(super) const USER_ID: &str = "aws:userid";
pub(super) const USER_ARN: &str = "aws:principalarn";
pub(super) const PREFIX: &str = "s3:prefix";
pub(super) const TLS_VERSION: &str = "s3:tlsversion";
/// The value of [`TLS_VERSION`]: the oldest version that a listener accepts.
pub(super) const OLDEST_TLS: &str = "1.2";
/// The start of a user's ARN. There are no accounts.
pub(super) const USER_ARN_START: &str = "arn:aws:iam:::user/";
pub(super) const CREATES_OBJECT: &str = "s3:objectcreationoperation";
pub(super) const KMS_KEY: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";
/// Marks the first request of a multipart upload. No policy can name it.
pub const BEGINS_UPLOAD: &str = "ozone:beginsupload";
const LOCK_MODE: &str = "s3:object-lock-mode";
const LEGAL_HOLD: &str = "s3:object-lock-legal-hold";
const RETAIN_UNTIL: &str = "s3:object-lock-retain-until-date";
const REMAINING_DAYS: &str = "s3:object-lock-remaining-retention-days";
const EXISTING_TAG: &str = "s3:existingobjecttag/";

/// The type of a key's values, which decides about its operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Bool,
    Number,
    Date,
    Address,
}

/// The requests that can have a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    Listings,
    Objects,
    /// Those that set attributes. In an upload of several requests, that is only the first one.
    Attributes,
}

impl Scope {
    pub(super) fn includes(self, action: &str) -> bool {
        match self {
            Self::All => true,
            Self::Listings => action.starts_with("listbucket"),
            Self::Objects => action.contains("object") || action.starts_with("bypass"),
            Self::Attributes => ["putobject", "putbucketacl", "createbucket", "bypass"]
                .iter()
                .any(|start| action.starts_with(start)),
        }
    }
}

/// A name that ends with a slash is followed by that of a tag.
#[rustfmt::skip]
const KEYS: &[(Kind, Scope, &[&str])] = &[
    (Kind::Address, Scope::All, &[SOURCE_IP]),
    (Kind::Text, Scope::All, &[
        USER, USER_ID, USER_ARN, "aws:principaltype", "aws:referer", "aws:useragent", "s3:authtype", "s3:signatureversion",
        "s3:x-amz-content-sha256",
    ]),
    (Kind::Bool, Scope::All, &["aws:securetransport", "aws:principalisawsservice", "aws:viaawsservice"]),
    (Kind::Date, Scope::All, &["aws:currenttime", "aws:epochtime"]),
    (Kind::Number, Scope::All, &[TLS_VERSION, "s3:signatureage"]),
    (Kind::Text, Scope::Listings, &[PREFIX, "s3:delimiter"]),
    (Kind::Number, Scope::Listings, &["s3:max-keys"]),
    (Kind::Text, Scope::Objects, &[EXISTING_TAG, "s3:versionid", "s3:x-amz-copy-source", "s3:if-match", "s3:if-none-match"]),
    (Kind::Bool, Scope::Objects, &[CREATES_OBJECT]),
    (Kind::Text, Scope::Attributes, &[
        facts::TAG, facts::TAG_NAMES, "s3:x-amz-acl", "s3:x-amz-grant-full-control", "s3:x-amz-grant-read",
        "s3:x-amz-grant-read-acp", "s3:x-amz-grant-write", "s3:x-amz-grant-write-acp", "s3:x-amz-metadata-directive",
        "s3:x-amz-object-ownership", "s3:x-amz-storage-class", "s3:x-amz-server-side-encryption",
        KMS_KEY, "s3:x-amz-server-side-encryption-customer-algorithm",
        LOCK_MODE, LEGAL_HOLD,
    ]),
    (Kind::Date, Scope::Attributes, &[RETAIN_UNTIL]),
    (Kind::Number, Scope::Attributes, &[REMAINING_DAYS]),
];

pub(super) fn find(name: &str) -> Option<(Kind, Scope)> {
    let stem = name.split_inclusive('/').next()?;
    let found = KEYS.iter().find(|(.., names)| names.contains(&stem));
    found.map(|(kind, scope, _)| (*kind, *scope))
}

pub(super) fn name(condition: &Condition) -> &str {
    match condition.key() {
        ConditionKey::SourceIp => SOURCE_IP,
        ConditionKey::Prefix => PREFIX,
        ConditionKey::User => USER,
        ConditionKey::Named => &condition.name,
    }
}

pub(super) fn scope(condition: &Condition) -> Option<Scope> {
    find(name(condition)).map(|(_, scope)| scope)
}

/// Returns `None` unless the key describes the caller, and otherwise its value, if it has one.
pub(super) fn of_caller<'a>(name: &str, caller: &'a Identity) -> Option<Option<Cow<'a, str>>> {
    let user = (!caller.is_anonymous).then_some(caller.user.as_str());
    Some(match name {
        USER => user.map(Cow::from),
        USER_ID => Some(user.unwrap_or("anonymous").into()),
        USER_ARN => user.map(|user| format!("{USER_ARN_START}{user}").into()),
        SOURCE_IP => caller
            .address
            .map(|it| it.to_canonical().to_string().into()),
        "aws:principaltype" => Some(user.map_or("Anonymous", |_| "User").into()),
        "aws:principalisawsservice" | "aws:viaawsservice" => user.map(|_| "false".into()),
        _ => return None,
    })
}

/// Returns the values of a key in the request, or `None` if they are unknown.
pub(super) fn values<'a>(name: &str, question: &Question<'a>) -> Option<Vec<Cow<'a, str>>> {
    let among = |pairs: &'a [KeyValue], name: &str| -> Vec<Cow<'a, str>> {
        let found = pairs.iter().filter(|it| it.key.eq_ignore_ascii_case(name));
        found.map(|it| it.value().into()).collect()
    };
    if let Some(value) = of_caller(name, question.caller) {
        return Some(Vec::from_iter(value));
    }
    if let Some(tag) = name.strip_prefix(EXISTING_TAG) {
        return Some(among(question.tags?, tag));
    }
    let value: Option<Cow<'a, str>> = match name {
        PREFIX => question.prefix.map(Cow::from),
        "s3:versionid" => question.version.map(|id| id.to_string().into()),
        "aws:currenttime" | "aws:epochtime" => Some(question.time_s.to_string().into()),
        "aws:securetransport" => Some(question.facts?.is_secure.to_string().into()),
        TLS_VERSION => question.facts?.is_secure.then(|| OLDEST_TLS.into()),
        KMS_KEY => {
            let ids = among(&question.facts?.values, name);
            return Some(
                ids.iter()
                    .map(|id| Cow::from(kms_key_name(id).to_owned()))
                    .collect(),
            );
        }
        RETAIN_UNTIL | REMAINING_DAYS => {
            let convert = |text: Cow<'a, str>| {
                let until = u64::try_from(date(&text)?).ok()?;
                let days = until.saturating_sub(question.time_s).div_ceil(86_400);
                let value = if name == RETAIN_UNTIL { until } else { days };
                Some(Cow::from(value.to_string()))
            };
            return among(&question.facts?.values, RETAIN_UNTIL)
                .into_iter()
                .map(convert)
                .collect();
        }
        _ => return Some(among(&question.facts?.values, name)),
    };
    Some(Vec::from_iter(value))
}

/// Returns the name that an id, an alias or an ARN stands for. It must agree with the gateway's `server_key`.
pub(super) fn kms_key_name(id: &str) -> &str {
    match id {
        "alias/aws/s3" => id,
        _ => id
            .rsplit(['/', ':'])
            .find(|it| !it.is_empty())
            .unwrap_or(id),
    }
}

/// Returns the seconds since the epoch.
pub(super) fn date(text: &str) -> Option<i64> {
    let day = || {
        Date::parse(text, &Iso8601::DATE)
            .ok()
            .filter(|_| !text.contains('T'))
    };
    let time = OffsetDateTime::parse(text, &Iso8601::DEFAULT).ok();
    let time = time.or_else(|| Some(day()?.midnight().assume_utc()));
    text.parse()
        .ok()
        .or(time.map(OffsetDateTime::unix_timestamp))
}

/// Adds the retention and the legal hold that a request sets.
pub fn add_lock_facts(lock: Option<LockChange>, facts: &mut RequestFacts) {
    let lock = lock.unwrap_or_default();
    if let Some(is_on) = lock.legal_hold {
        facts.add(LEGAL_HOLD, if is_on { "ON" } else { "OFF" });
    }
    let retention = lock.retention.unwrap_or_default();
    match retention.mode() {
        RetentionMode::None => return,
        RetentionMode::Governance => facts.add(LOCK_MODE, "GOVERNANCE"),
        RetentionMode::Compliance => facts.add(LOCK_MODE, "COMPLIANCE"),
    }
    facts.add(RETAIN_UNTIL, (retention.until_ms / 1000).to_string());
}
