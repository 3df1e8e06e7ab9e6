//! Reads the settings of the source, and refuses an import that would drop one.

use std::str::FromStr;

use ozone_client::wire::hdds::KeyValue;
use ozone_client::wire::settings::lifecycle_filter::Form;
use ozone_client::wire::settings::ownership::Rule;
use ozone_client::wire::settings::{
    BucketSetting, Cors, CorsRule, DefaultRetention, Due, Encryption, Lifecycle, LifecycleFilter,
    LifecycleRule, ObjectLock, Ownership, PublicAccessBlock, RetentionMode, SettingKind, Tags,
    TypedSetting, Versioning, tags,
};

use super::listing::millis;
use super::objects::{Objects, names_others};
use super::xml::Element;
use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::protection::{Protection, Protections};

/// The setting, if any, or why it cannot travel.
type Parsed<T = Option<BucketSetting>> = Result<T, String>;
type Parser = fn(&Element) -> Parsed;

/// The subresource of each setting that is XML.
const SETTINGS: [(&str, Protection, Parser); 14] = [
    (
        "publicAccessBlock",
        Protection::PublicAccessBlock,
        public_access_block,
    ),
    ("ownershipControls", Protection::Ownership, ownership),
    ("encryption", Protection::Encryption, encryption),
    ("versioning", Protection::Versions, versioning),
    ("object-lock", Protection::Locks, object_lock),
    ("lifecycle", Protection::Lifecycle, lifecycle),
    ("cors", Protection::Cors, cors),
    ("tagging", Protection::Settings, bucket_tags),
    // MinIO can exclude prefixes from it.
    ("versioning", Protection::Settings, |it| {
        only(it, &["Status", "MfaDelete"]).and(refuse_if(it.text("MfaDelete") == "Enabled"))
    }),
    ("acl", Protection::Settings, |it| {
        refuse_if(names_others(it))
    }),
    ("notification", Protection::Settings, refuse_any),
    ("replication", Protection::Settings, |it| {
        refuse_if(it.child("Rule").is_some())
    }),
    ("website", Protection::Settings, refuse_any),
    ("logging", Protection::Settings, refuse_any),
];

/// The settings that each pass copies as they are, with their waivers. The others only get stricter before its end.
const COPIED: [(SettingKind, Protection); 4] = [
    (SettingKind::Encryption, Protection::Encryption),
    (SettingKind::Lifecycle, Protection::Lifecycle),
    (SettingKind::Cors, Protection::Cors),
    (SettingKind::Tags, Protection::Settings),
];

#[derive(PartialEq)]
pub(super) struct Settings {
    pub(super) protections: Protections,
    copied: Vec<BucketSetting>,
}

impl Settings {
    /// An unreadable setting is refused too: a store also hides the locks of objects from a user without the right to read them.
    pub(super) async fn read(objects: &Objects, waived: &[Protection]) -> Result<Self> {
        const HIDDEN: &str = "the store does not show it to this user";
        const WHOLE: &str = "it names the keys of the whole bucket";
        let (mut found, mut lost) = (Vec::new(), Vec::new());
        for (name, protection, parse) in SETTINGS {
            // The tags are all that the waiver of the other settings leaves.
            let is_waived = waived.contains(&protection);
            if is_waived && name != "tagging" {
                continue;
            }
            let parsed = match objects.setting(name).await? {
                None => Err(HIDDEN.to_owned()),
                Some(text) if text.trim().is_empty() => Ok(None),
                Some(_) if protection == Protection::Lifecycle && !objects.prefix.is_empty() => {
                    Err(WHOLE.to_owned())
                }
                Some(text) => Element::parse(text.as_bytes())
                    .map_or(Err("it is no XML".to_owned()), |it| parse(&it)),
            };
            match parsed {
                Ok(setting) => found.extend(setting),
                Err(_) if is_waived => {}
                Err(reason) => lost.push((protection, format!("{name} ({reason})"))),
            }
        }
        if objects.is_minio && !waived.contains(&Protection::Settings) {
            let reason = match objects.has_quota().await? {
                None => Some(HIDDEN),
                Some(is_set) => {
                    is_set.then_some("a quota here counts all copies, so set it yourself")
                }
            };
            lost.extend(reason.map(|it| (Protection::Settings, format!("quota ({it})"))));
        }
        if ObjectLock::find(&found).is_some() && waived.contains(&Protection::Versions) {
            lost.push((
                Protection::Locks,
                "object-lock (it needs the versions)".to_owned(),
            ));
        }
        let (copied, others) = found
            .into_iter()
            .partition(|it: &BucketSetting| COPIED.iter().any(|(kind, _)| it.kind() == *kind));
        let mut protections = Protections::of_settings(others);
        if !waived.contains(&Protection::Policy) {
            let outcome = match objects.setting("policy").await? {
                None => Err(HIDDEN.to_owned()),
                Some(text) if !text.contains("\"Effect\"") => Ok(()),
                Some(_) if !objects.prefix.is_empty() => Err(WHOLE.to_owned()),
                Some(text) => protections.add_foreign_policy(&text, objects.is_minio),
            };
            lost.extend(
                outcome
                    .err()
                    .map(|it| (Protection::Policy, format!("policy ({it})"))),
            );
        }
        if lost.is_empty() {
            return Ok(Self {
                protections,
                copied,
            });
        }
        let (mut names, reasons): (Vec<_>, Vec<_>) = lost
            .into_iter()
            .map(|(name, it)| (name.to_string(), it))
            .unzip();
        names.dedup();
        Err(objects.store.refusal(format!(
            "has settings that an import cannot carry: {}. To go without them, add --waive {}",
            reasons.join(", "),
            names.join(",")
        )))
    }

    /// Gives the target the settings that do not restrict access. It keeps a default encryption that is stronger.
    pub(super) async fn copy_to(&self, to: &Bucket) -> Result<()> {
        let (objects, own) = (to.client.objects(), to.info().await?.settings);
        let strength = |all: &[BucketSetting]| Encryption::find(all).map(|it| it.is_named);
        for (kind, waiver) in COPIED {
            let value = self.copied.iter().find(|it| it.kind() == kind).cloned();
            if (value.is_none() && to.waived.contains(&waiver))
                || (kind == SettingKind::Encryption
                    && strength(&self.copied) < strength(&own).max(Some(false)))
            {
                continue;
            }
            match objects
                .change_bucket_setting(&to.volume, &to.name, kind, value)
                .await
            {
                Err(error) if error.is_refusal() => {
                    return Err(MirrorError::Refused(format!(
                        "{to} cannot hold a setting: {error}. Remove the cause, or go without it with --waive {waiver}"
                    )));
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }
}

/// Returns the last part of a key's ARN.
pub(super) fn key_name(id: &str) -> String {
    id.rsplit(['/', ':']).next().unwrap_or_default().to_owned()
}

pub(super) fn retention_mode(text: &str) -> RetentionMode {
    let name = format!("RETENTION_MODE_{}", text.to_ascii_uppercase());
    RetentionMode::from_str_name(&name).unwrap_or_default()
}

fn refuse_if(is_set: bool) -> Parsed {
    match is_set {
        true => Err("it has no counterpart here".to_owned()),
        false => Ok(None),
    }
}

fn refuse_any(root: &Element) -> Parsed {
    refuse_if(!root.children.is_empty())
}

/// Refuses an element with further children, which could narrow a rule.
fn only(element: &Element, known: &[&str]) -> Parsed<()> {
    match element
        .children
        .iter()
        .find(|it| !known.contains(&it.name.as_str()))
    {
        Some(other) => Err(format!("{} has no counterpart here", other.name)),
        None => Ok(()),
    }
}

fn value<T: FromStr>(element: &Element, name: &str) -> Parsed<Option<T>> {
    let parse = |it: &Element| {
        it.value
            .trim()
            .parse()
            .map_err(|_| format!("{name} is malformed"))
    };
    element.child(name).map(parse).transpose()
}

fn public_access_block(root: &Element) -> Parsed {
    let is_set = |name| root.text(name) == "true";
    let block = PublicAccessBlock {
        block_public_acls: is_set("BlockPublicAcls"),
        ignore_public_acls: is_set("IgnorePublicAcls"),
        block_public_policy: is_set("BlockPublicPolicy"),
        restrict_public_buckets: is_set("RestrictPublicBuckets"),
    };
    Ok((block != PublicAccessBlock::default()).then(|| block.into()))
}

fn ownership(root: &Element) -> Parsed {
    let rule = match root.child("Rule").map(|it| it.text("ObjectOwnership")) {
        Some("BucketOwnerEnforced") => Rule::BucketOwnerEnforced,
        Some("BucketOwnerPreferred") => Rule::BucketOwnerPreferred,
        _ => return Ok(None),
    };
    Ok(Some(Ownership { rule: rule.into() }.into()))
}

fn encryption(root: &Element) -> Parsed {
    let Some(rule) = root.child("Rule") else {
        return Ok(None);
    };
    let default = rule.child("ApplyServerSideEncryptionByDefault");
    let blocked = rule.child("BlockedEncryptionTypes");
    let setting = Encryption {
        is_named: default.is_some_and(|it| it.text("SSEAlgorithm") != "AES256"),
        key_name: key_name(default.map_or("", |it| it.text("KMSMasterKeyID"))),
        bucket_key_enabled: rule.text("BucketKeyEnabled") == "true",
        blocks_customer_keys: blocked.map(|it| it.text("EncryptionType") == "SSE-C"),
    };
    Ok(Some(setting.into()))
}

fn versioning(root: &Element) -> Parsed {
    let status = Some(root.text("Status")).filter(|it| !it.is_empty());
    Ok(status.map(|it| {
        Versioning {
            enabled: it == "Enabled",
        }
        .into()
    }))
}

fn object_lock(root: &Element) -> Parsed {
    let mut lock = ObjectLock::default();
    if let Some(default) = root
        .child("Rule")
        .and_then(|it| it.child("DefaultRetention"))
    {
        lock.default_retention = Some(DefaultRetention {
            mode: retention_mode(default.text("Mode")).into(),
            days: value(default, "Days")?.unwrap_or(0),
            years: value(default, "Years")?.unwrap_or(0),
        });
    }
    Ok((root.text("ObjectLockEnabled") == "Enabled").then(|| lock.into()))
}

fn bucket_tags(root: &Element) -> Parsed {
    let all = root.all("TagSet").flat_map(|it| it.all("Tag"));
    let entries = Vec::from_iter(all.map(|it| tags::Entry {
        key: it.text("Key").to_owned(),
        value: it.text("Value").to_owned(),
    }));
    Ok((!entries.is_empty()).then(|| Tags { entries }.into()))
}

fn cors(root: &Element) -> Parsed {
    let mut rules = Vec::new();
    for rule in root.all("CORSRule") {
        let list = |name| rule.all(name).map(|it| it.value.clone()).collect();
        rules.push(CorsRule {
            id: value(rule, "ID")?,
            origins: list("AllowedOrigin"),
            methods: list("AllowedMethod"),
            headers: list("AllowedHeader"),
            exposed_headers: list("ExposeHeader"),
            max_age_seconds: value(rule, "MaxAgeSeconds")?,
        });
    }
    Ok((!rules.is_empty()).then(|| Cors { rules }.into()))
}

fn lifecycle(root: &Element) -> Parsed {
    let rules: Vec<_> = root
        .all("Rule")
        .map(lifecycle_rule)
        .collect::<Parsed<_>>()?;
    let is_set = !rules.is_empty();
    let lifecycle = Lifecycle {
        rules,
        ..Default::default()
    };
    Ok(is_set.then(|| lifecycle.into()))
}

/// Refuses transitions, because the classes and tiers of a store mean nothing here.
fn lifecycle_rule(rule: &Element) -> Parsed<LifecycleRule> {
    let actions = [
        "Expiration",
        "NoncurrentVersionExpiration",
        "AbortIncompleteMultipartUpload",
    ];
    only(
        rule,
        &[&["ID", "Status", "Prefix", "Filter"][..], &actions].concat(),
    )?;
    let [current, noncurrent, uploads] = actions.map(|it| rule.child(it));
    let mut parsed = LifecycleRule {
        id: rule.text("ID").to_owned(),
        enabled: rule.text("Status") == "Enabled",
        filter: Some(lifecycle_filter(rule)?),
        ..Default::default()
    };
    if let Some(action) = current {
        only(action, &["Days", "Date", "ExpiredObjectDeleteMarker"])?;
        let (days, date) = (value(action, "Days")?, value(action, "Date")?);
        parsed.expires_lone_markers = value(action, "ExpiredObjectDeleteMarker")?;
        parsed.expiration = (days.is_some() || date.is_some()).then(|| Due {
            days: days.unwrap_or(0),
            date_ms: date.map(millis),
            ..Default::default()
        });
    }
    if let Some(action) = noncurrent {
        only(action, &["NoncurrentDays", "NewerNoncurrentVersions"])?;
        parsed.noncurrent_expiration = Some(Due {
            days: value(action, "NoncurrentDays")?.unwrap_or(0),
            spared_versions: value(action, "NewerNoncurrentVersions")?.unwrap_or(0),
            ..Default::default()
        });
    }
    if let Some(action) = uploads {
        parsed.upload_days = value(action, "DaysAfterInitiation")?;
    }
    Ok(parsed)
}

fn lifecycle_filter(rule: &Element) -> Parsed<LifecycleFilter> {
    let outer = rule.child("Filter");
    let inner = outer.and_then(|it| it.child("And"));
    let mut filter = LifecycleFilter::default();
    filter.set_form(match (outer, inner) {
        (None, _) => Form::BarePrefix,
        (_, None) => Form::Single,
        _ => Form::Conjunction,
    });
    for level in outer.into_iter().chain(inner) {
        only(
            level,
            &[
                "And",
                "Prefix",
                "Tag",
                "ObjectSizeGreaterThan",
                "ObjectSizeLessThan",
            ],
        )?;
        filter.larger_than = value(level, "ObjectSizeGreaterThan")?.or(filter.larger_than);
        filter.smaller_than = value(level, "ObjectSizeLessThan")?.or(filter.smaller_than);
        filter.tags.extend(level.all("Tag").map(|it| KeyValue {
            key: it.text("Key").to_owned(),
            value: Some(it.text("Value").to_owned()),
        }));
    }
    let levels = [Some(rule), outer, inner].into_iter().flatten();
    filter.prefix = levels
        .flat_map(|it| it.all("Prefix"))
        .map(|it| it.value.clone())
        .max();
    Ok(filter)
}
