//! `ozone user import`: adds the users, groups, keys and policies that MinIO has exported (docs/guide/moving-in.md).
//!
//! Suppose that the export has the user `ann` in the group `staff`, and that the hosts have such a group too. The command
//! refuses the group, because its members would get the files of the hosts' group. `--map group:staff=minio-staff` gives it
//! another name, and `--map group:staff=staff` declares that both are the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use ozone_client::{ClientError, Objects};
use ozone_mirror::{sorted_policy, translate_minio_policy};
use ozone_proto::identity::Holder;
use ozone_proto::identity::holder::Kind;
use ozone_proto::om::{CreateS3KeyRequest, SetUserRequest};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::daemon::blocking;
use crate::output;

const KINDS: [&str; 4] = ["user", "group", "policy", "key"];

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// The directory iam-assets, from the archive of `mc admin cluster iam export`.
    dir: PathBuf,
    /// Gives a user, group or policy a name here, as in group:staff=analysts. A user or group of that name is taken as the same.
    #[arg(long, value_name = "KIND:OLD=NEW", value_parser = parse_mapping)]
    map: Vec<(String, String)>,
    /// Goes without these, as in policy:consoleAdmin,key:backup.
    #[arg(long, value_name = "KIND:NAME", value_delimiter = ',', value_parser = parse_item)]
    skip: Vec<String>,
}

fn parse_item(text: &str) -> Result<String> {
    let is_known = text
        .split_once(':')
        .is_some_and(|(kind, _)| KINDS.contains(&kind));
    ensure!(
        is_known,
        "expected user:, group:, policy: or key: before the name"
    );
    Ok(text.to_owned())
}

fn parse_mapping(text: &str) -> Result<(String, String)> {
    let (old, new) = text.rsplit_once('=').context("expected KIND:OLD=NEW")?;
    ensure!(!old.starts_with("key:"), "a key keeps its id");
    Ok((parse_item(old)?, new.to_owned()))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    secret_key: String,
    status: String,
}

#[derive(Deserialize)]
struct Group {
    status: String,
    members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServiceAccount {
    parent: String,
    secret_key: String,
    status: String,
    name: Option<String>,
    session_policy: Option<Value>,
    expiration: Option<String>,
}

#[derive(Deserialize)]
struct Mapping {
    /// Names, separated by commas.
    policy: String,
}

struct Export {
    policies: BTreeMap<String, Value>,
    users: BTreeMap<String, User>,
    groups: BTreeMap<String, Group>,
    accounts: BTreeMap<String, ServiceAccount>,
    of_users: BTreeMap<String, Mapping>,
    of_groups: BTreeMap<String, Mapping>,
    /// The policies of users that sign in through LDAP or OpenID Connect.
    of_others: BTreeMap<String, Mapping>,
}

impl Export {
    fn read(dir: &Path) -> Result<Self> {
        fn file<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<T> {
            let path = dir.join(format!("{name}.json"));
            let text = std::fs::read(&path).with_context(|| {
                format!(
                    "cannot read {}: unzip the export, and name its directory iam-assets",
                    path.display()
                )
            })?;
            // The parser's message could repeat a secret.
            let parsed = serde_json::from_slice(&text).ok();
            parsed.with_context(|| format!("{} is no export of MinIO", path.display()))
        }
        Ok(Self {
            policies: file(dir, "policies")?,
            users: file(dir, "users")?,
            groups: file(dir, "groups")?,
            accounts: file(dir, "svcaccts")?,
            of_users: file(dir, "user_mappings")?,
            of_groups: file(dir, "group_mappings")?,
            of_others: file(dir, "stsuser_mappings")?,
        })
    }

    fn groups_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a str> {
        let all = self.groups.iter();
        all.filter(move |(_, it)| {
            it.status == "enabled" && it.members.iter().flatten().any(|it| it == user)
        })
        .map(|(name, _)| name.as_str())
    }
}

fn policies_of<'a>(mappings: &'a BTreeMap<String, Mapping>, holder: &str) -> Vec<&'a str> {
    let names = mappings
        .get(holder)
        .into_iter()
        .flat_map(|it| it.policy.split(','));
    names.map(str::trim).filter(|it| !it.is_empty()).collect()
}

/// A field of a policy has one value or a list.
fn values(field: &Value) -> &[Value] {
    field
        .as_array()
        .map_or(std::slice::from_ref(field), Vec::as_slice)
}

/// Returns the document that means the same here.
fn translated(policy: &Value) -> Result<String, String> {
    let mut policy = policy.clone();
    translate_minio_policy(&mut policy)?;
    Ok(sorted_policy(&policy).to_string())
}

/// Whether the policy would mean other files to a user with another name.
fn uses_name(policy: &Value) -> bool {
    policy.to_string().to_ascii_lowercase().contains("aws:user")
}

fn denies(policy: &Value) -> bool {
    values(&policy["Statement"])
        .iter()
        .any(|it| it["Effect"] == "Deny")
}

fn administers(policy: &Value) -> bool {
    let grants = values(&policy["Statement"])
        .iter()
        .filter(|it| it["Effect"] != "Deny");
    let mut actions = grants
        .flat_map(|it| values(&it["Action"]))
        .filter_map(Value::as_str);
    actions.any(|it| it.starts_with("admin:") || it.starts_with("kms:"))
}

struct Import<'a> {
    args: &'a ImportArgs,
    export: &'a Export,
    objects: &'a Objects,
    now_ms: i64,
    /// The names here of the items that have arrived, by `KIND:NAME`.
    arrived: BTreeMap<String, String>,
    refused: BTreeSet<String>,
}

pub(crate) async fn run(
    args: &ImportArgs,
    objects: &Objects,
    volume: &str,
    now_ms: i64,
) -> Result<()> {
    let dir = args.dir.clone();
    let export = &blocking(move || Export::read(&dir)).await??;
    objects.check_finalized("imports of users").await?;
    objects.ensure_s3_volume(volume).await?;
    let mut import = Import {
        args,
        export,
        objects,
        now_ms,
        arrived: BTreeMap::new(),
        refused: BTreeSet::new(),
    };
    for (name, document) in &export.policies {
        import.policy(name, document, volume).await?;
    }
    for (name, group) in &export.groups {
        import.group(name, group).await?;
    }
    for (name, user) in &export.users {
        Box::pin(import.user(name, user)).await?;
    }
    // MinIO's root is in no export, but may own keys.
    for (id, account) in &export.accounts {
        if !export.users.contains_key(&account.parent) {
            let owner = import.mapped(&format!("user:{}", account.parent));
            import.service_account(id, account, owner).await?;
        }
    }
    let of_unknown = |(kind, mappings): (&str, &BTreeMap<String, Mapping>)| {
        Vec::from_iter(mappings.keys().map(|name| format!("{kind}:{name}")))
    };
    let holders = [
        ("user", &export.of_users),
        ("user", &export.of_others),
        ("group", &export.of_groups),
    ];
    for item in holders.into_iter().flat_map(of_unknown) {
        if !import.arrived.contains_key(&item) && !import.refused.contains(&item) {
            import.refuse(
                &item,
                "it belongs to LDAP or OpenID Connect: map its claims with `ozone issuer`",
            );
        }
    }
    let count = |kind| {
        import
            .arrived
            .keys()
            .filter(|it| it.starts_with(kind))
            .count()
    };
    let [users, groups, policies, keys] = KINDS.map(count);
    output::line(format_args!(
        "{users} users, {groups} groups, {policies} policies and {keys} keys are in place."
    ))?;
    let refused = Vec::from_iter(import.refused);
    ensure!(
        refused.is_empty(),
        "the {} items above are not imported: remove their causes, or go without them with --skip {}",
        refused.len(),
        refused.join(",")
    );
    Ok(())
}

impl<'a> Import<'a> {
    fn mapped(&self, item: &str) -> Option<&'a str> {
        let found = self.args.map.iter().find(|(old, _)| old == item);
        found.map(|(_, new)| new.as_str())
    }

    fn is_skipped(&self, item: &str) -> bool {
        self.args.skip.iter().any(|it| it == item)
    }

    fn refuse(&mut self, item: &str, reason: impl Display) {
        if !self.is_skipped(item) {
            eprintln!("ozone: {item} is refused: {reason}");
            self.refused.insert(item.to_owned());
        }
    }

    /// Returns whether the OM has accepted a change of `item`. Fails if it cannot accept any.
    fn accepts<T>(
        &mut self,
        item: &str,
        outcome: Result<T, ClientError>,
        remedy: &str,
    ) -> Result<bool> {
        match outcome {
            Ok(_) => Ok(true),
            Err(error) if error.om_status().is_some() && !error.is_transient() => {
                self.refuse(item, format_args!("{error}{remedy}"));
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns why a holder of these policies would have more rights here than in MinIO.
    fn lost_denial(&self, policies: &[&str]) -> Option<String> {
        let has_denial = |name: &str| self.export.policies.get(name).is_some_and(denies);
        let lost = policies
            .iter()
            .find(|it| has_denial(it) && !self.arrived.contains_key(&format!("policy:{it}")));
        lost.map(|name| format!("it would lack the Deny of the policy {name}"))
    }

    async fn policy(&mut self, old: &str, document: &Value, volume: &str) -> Result<()> {
        let (item, export) = (format!("policy:{old}"), self.export);
        let name = self.mapped(&item).unwrap_or(old);
        if self.is_skipped(&item) {
            return Ok(());
        }
        if administers(document) {
            // Each MinIO has two such policies, whether it uses them or not.
            let is_used = [&export.of_users, &export.of_groups]
                .into_iter()
                .any(|all| {
                    all.keys()
                        .any(|holder| policies_of(all, holder).contains(&old))
                });
            if is_used {
                self.refuse(&item, "it grants admin: or kms: actions, which need a place in ozone.administrators here");
            }
            return Ok(());
        }
        let Ok(document) = translated(document).map_err(|reason| self.refuse(&item, reason)) else {
            return Ok(());
        };
        let outcome = self.objects.set_policy(name, volume, &document, true).await;
        if self.accepts(
            &item,
            outcome,
            &format!(". If the name is taken, add --map {item}=NEW"),
        )? {
            self.arrived.insert(item, name.to_owned());
        }
        Ok(())
    }

    /// Returns the names here of those policies that have arrived.
    fn arrived_policies(&self, policies: &[&str]) -> Vec<String> {
        let found = policies
            .iter()
            .filter_map(|it| self.arrived.get(&format!("policy:{it}")));
        found.cloned().collect()
    }

    /// Returns whether the holder has all that have arrived.
    async fn attach(&mut self, item: &str, holder: &Holder, policies: &[&str]) -> Result<bool> {
        for policy in self.arrived_policies(policies) {
            let outcome = self
                .objects
                .attach_policy(&policy, holder.clone(), false)
                .await;
            if !self.accepts(item, outcome, "")? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds a user or a group, unless a mapping takes one that exists.
    async fn add(&mut self, item: &str, holder: &Holder, exists: bool) -> Result<bool> {
        if exists && self.mapped(item).is_some() {
            return Ok(true);
        }
        let (outcome, name) = (
            self.objects.add_identity(holder.clone()).await,
            &holder.name,
        );
        let remedy = format!(
            ". Add --map {item}=NEW for another name, or --map {item}={name} if both are the same"
        );
        self.accepts(item, outcome, &remedy)
    }

    /// Its members join later.
    async fn group(&mut self, old: &str, group: &Group) -> Result<()> {
        let (item, policies) = (
            format!("group:{old}"),
            policies_of(&self.export.of_groups, old),
        );
        let holder = Holder::new(Kind::Group, self.mapped(&item).unwrap_or(old));
        let disabled = (group.status != "enabled")
            .then(|| "it is disabled, which no group here can be".to_owned());
        if let Some(reason) = disabled.or(self.lost_denial(&policies)) {
            self.refuse(&item, reason);
            return Ok(());
        }
        if self.is_skipped(&item) {
            return Ok(());
        }
        let existing = self.objects.info_group(&holder.name).await?;
        // A repetition needs no mapping, as long as it gives no user a membership and no member a policy.
        let is_complete = existing.as_ref().is_some_and(|it| {
            let own = it.row.clone().unwrap_or_default().policies;
            let mut members = group
                .members
                .iter()
                .flatten()
                .map(|old| (old, format!("user:{old}")));
            self.arrived_policies(&policies)
                .iter()
                .all(|it| own.contains(it))
                && members.all(|(old, item)| {
                    let name = self.mapped(&item).unwrap_or(old);
                    self.is_skipped(&item) || it.members.iter().any(|it| it == name)
                })
        });
        if is_complete
            || (self.add(&item, &holder, existing.is_some()).await?
                && self.attach(&item, &holder, &policies).await?)
        {
            self.arrived.insert(item, holder.name);
        }
        Ok(())
    }

    /// Whether `user` has this key already.
    async fn has_key(&self, user: &str, id: &str, secret: &str) -> Result<bool> {
        match self.objects.lookup_s3_secret(id).await {
            Ok(found) => {
                Ok(found.secret_key() == secret && found.user.as_deref().unwrap_or(id) == user)
            }
            Err(error) if error.om_status().is_some() && !error.is_transient() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// A key works only once its user has all its denials. A disabled user gets its grants only after it is disabled.
    async fn user(&mut self, old: &str, user: &User) -> Result<()> {
        let (item, export) = (format!("user:{old}"), self.export);
        let name = self.mapped(&item).unwrap_or(old);
        let (holder, policies) = (
            Holder::new(Kind::User, name),
            policies_of(&export.of_users, old),
        );
        let has_denial = |group: &&str| {
            let policies = policies_of(&export.of_groups, group);
            !self.arrived.contains_key(&format!("group:{group}"))
                && policies
                    .iter()
                    .any(|it| export.policies.get(*it).is_some_and(denies))
        };
        let lost_group = export.groups_of(old).find(has_denial);
        let lost_group = lost_group.map(|it| format!("it would lack a Deny of the group {it}"));
        let of_groups = export
            .groups_of(old)
            .flat_map(|it| policies_of(&export.of_groups, it));
        let by_name = policies.iter().copied().chain(of_groups).find(|it| {
            name != old
                && self.arrived.contains_key(&format!("policy:{it}"))
                && export.policies.get(*it).is_some_and(uses_name)
        });
        let by_name = by_name
            .map(|it| format!("the policy {it} depends on its name, so it cannot get another"));
        if let Some(reason) = self.lost_denial(&policies).or(lost_group).or(by_name) {
            self.refuse(&item, reason);
        }
        let is_wanted = !self.is_skipped(&item) && !self.refused.contains(&item);
        if !is_wanted {
            return self.service_accounts(old, None).await;
        }
        let (summary, is_enabled) = (
            self.objects.info_user(name).await?,
            user.status == "enabled",
        );
        if summary.row.disabled_ms != 0 && !is_enabled {
            let keys = self.objects.list_s3_keys(name).await?;
            if keys.iter().any(|it| it.access_id == old) {
                // A repetition. The OM shows no secret of a disabled user, so only a mapping lets it get more rights.
                let (row, mut groups) = (&summary.row, export.groups_of(old));
                let is_complete = self
                    .arrived_policies(&policies)
                    .iter()
                    .all(|it| row.policies.contains(it))
                    && groups.all(|it| {
                        self.arrived
                            .get(&format!("group:{it}"))
                            .is_none_or(|it| row.groups.contains(it))
                    });
                if is_complete
                    || (self.add(&item, &holder, true).await?
                        && self.grant(old, &holder, &policies).await?)
                {
                    self.arrived.insert(item, name.to_owned());
                }
                return Ok(());
            }
        }
        let exists = summary.row.added_ms != 0 || summary.uid.is_some();
        let is_known = self.has_key(name, old, &user.secret_key).await?;
        if exists && !is_known && !is_enabled {
            self.refuse(
                &item,
                format_args!("it is disabled, and {name} exists here: add --map {item}=NEW"),
            );
            return self.service_accounts(old, None).await;
        }
        // Its secret proves that an earlier run has added the user.
        let mut is_ready = is_known || self.add(&item, &holder, exists).await?;
        is_ready = is_ready && (!is_enabled || self.grant(old, &holder, &policies).await?);
        if is_ready {
            let request = CreateS3KeyRequest {
                user: name.to_owned(),
                ..Default::default()
            };
            self.key(old, &user.secret_key, request).await?;
        }
        self.service_accounts(old, is_ready.then_some(name)).await?;
        if is_ready && !is_enabled {
            let request = SetUserRequest {
                user: name.to_owned(),
                disabled: Some(true),
                ..Default::default()
            };
            self.objects.set_user(request).await?;
            is_ready = self.grant(old, &holder, &policies).await?;
        }
        if is_ready {
            self.arrived.insert(item, name.to_owned());
        }
        Ok(())
    }

    /// Returns whether the user has got its policies and its groups.
    async fn grant(&mut self, old: &str, user: &Holder, policies: &[&str]) -> Result<bool> {
        let item = format!("user:{old}");
        for group in self.export.groups_of(old) {
            if let Some(group) = self.arrived.get(&format!("group:{group}")) {
                let outcome = self
                    .objects
                    .set_members(group, std::slice::from_ref(&user.name), false)
                    .await;
                if !self.accepts(&item, outcome, "")? {
                    return Ok(false);
                }
            }
        }
        self.attach(&item, user, policies).await
    }

    async fn service_accounts(&mut self, parent: &str, owner: Option<&str>) -> Result<()> {
        for (id, account) in &self.export.accounts {
            if account.parent == parent {
                self.service_account(id, account, owner).await?;
            }
        }
        Ok(())
    }

    async fn service_account(
        &mut self,
        id: &str,
        account: &ServiceAccount,
        owner: Option<&str>,
    ) -> Result<()> {
        let (item, parent) = (format!("key:{id}"), &account.parent);
        let end = account
            .expiration
            .as_deref()
            .map(str::parse::<jiff::Timestamp>)
            .transpose();
        // MinIO writes the epoch, or the year 1, for a key without an end.
        let end_ms = end.map(|end| {
            end.map(jiff::Timestamp::as_millisecond)
                .filter(|it| *it > 0)
        });
        let policy = account
            .session_policy
            .as_ref()
            .filter(|it| !it["Statement"].is_null());
        let document = match policy.map(translated).transpose() {
            Ok(document) => document,
            Err(reason) => {
                self.refuse(&item, reason);
                return Ok(());
            }
        };
        let reason = match (owner, end_ms) {
            (Some(owner), _) if owner != parent && policy.is_some_and(uses_name) => {
                "its policy depends on the old name of its user".to_owned()
            }
            (None, _) => format!(
                "its user {parent} is not imported. To give it to a user here, add --map user:{parent}=NAME"
            ),
            (_, Err(_)) => "its expiry is malformed".to_owned(),
            (_, Ok(Some(end_ms))) if end_ms - self.now_ms < 1000 => "it has expired".to_owned(),
            _ if matches!(&*account.status, "off" | "disabled") => {
                "it is disabled, which no key here can be".to_owned()
            }
            (Some(owner), Ok(end_ms)) => {
                let request = CreateS3KeyRequest {
                    user: owner.to_owned(),
                    name: account.name.clone().filter(|it| !it.is_empty()),
                    valid_seconds: end_ms.map(|it| (it - self.now_ms).unsigned_abs() / 1000),
                    document,
                    ..Default::default()
                };
                return self.key(id, &account.secret_key, request).await;
            }
        };
        self.refuse(&item, reason);
        Ok(())
    }

    async fn key(&mut self, id: &str, secret: &str, mut request: CreateS3KeyRequest) -> Result<()> {
        let item = format!("key:{id}");
        if self.is_skipped(&item) {
            return Ok(());
        }
        if !self.has_key(&request.user, id, secret).await? {
            (request.given_id, request.given_secret) =
                (Some(id.to_owned()), Some(secret.to_owned()));
            let outcome = self.objects.create_s3_key(request).await;
            if !self.accepts(&item, outcome, "")? {
                return Ok(());
            }
        }
        self.arrived.insert(item, id.to_owned());
        Ok(())
    }
}
