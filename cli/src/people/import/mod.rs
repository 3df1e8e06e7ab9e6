//! `ozone user import`: adds the users, groups, keys and policies that MinIO has exported (docs/guide/migration.md).
//!
//! Suppose that the export has the user `ann` in the group `staff`, and that the hosts have such a group too. The command
//! refuses the group, because its members would get the files of the hosts' group. `--map group:staff=minio-staff` gives it
//! another name, and `--map group:staff=staff` declares that both are the same.

mod earlier;
mod export;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ozone_client::objects::{AclTarget, KeyName, Page};
use ozone_client::{ClientError, Objects};
use ozone_common::report;
use ozone_mirror::lost_minio_rights;
use ozone_model::native_acl::CREATE;
use ozone_proto::identity::Holder;
use ozone_proto::identity::holder::Kind;
use ozone_proto::namespace::AclType;
use ozone_proto::om::ozone_obj::ObjectType;
use ozone_proto::om::{CreateS3KeyRequest, SetUserRequest};
use serde_json::Value;

use self::earlier::Earlier;
use self::export::{
    Export, Group, ServiceAccount, User, administers, opens, policies_of, translated, uses_name,
};
use crate::daemon::blocking;
use crate::output;

const KINDS: [&str; 4] = ["user", "group", "policy", "key"];
/// The most buckets in one message.
const NAMED_BUCKETS: usize = 10;
const EXTEND: &str = "which may have been revoked here since an earlier run. If not, add --extend";

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// The directory iam-assets, from the archive of `mc admin cluster iam export`.
    dir: PathBuf,
    /// Imports a user, group or policy under another name, as in group:staff=analysts. An existing user or group of
    /// that name is treated as the same one. A mapped policy may also grant access to buckets that were not imported.
    #[arg(long, value_name = "KIND:OLD=NEW", value_parser = parse_mapping)]
    map: Vec<(String, String)>,
    /// Leaves these items out of the import, as in policy:consoleAdmin,key:backup.
    #[arg(long, value_name = "KIND:NAME", value_delimiter = ',', value_parser = parse_item)]
    skip: Vec<String>,
    /// Lets these users and access keys keep permissions that are not in the export, as in user:ann,key:backup.
    #[arg(long, value_name = "KIND:NAME", value_delimiter = ',', value_parser = parse_item)]
    keep: Vec<String>,
    /// Also adds access keys, groups and policies to the users and groups that already exist in this cluster.
    #[arg(long)]
    extend: bool,
    /// Replaces these existing policies with the exported ones, as in logs,backup.
    #[arg(long, value_name = "POLICY", value_delimiter = ',')]
    replace: Vec<String>,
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

struct Import<'a> {
    args: &'a ImportArgs,
    export: &'a Export,
    objects: &'a Objects,
    earlier: &'a Earlier,
    /// The number of each user's valid certificates, of which the OM knows nothing.
    certificates: &'a BTreeMap<String, u32>,
    /// The buckets of the S3 volume that no import has filled.
    own_buckets: Vec<String>,
    now_ms: i64,
    /// The names here of the items that have arrived, by `KIND:NAME`.
    arrived: BTreeMap<String, String>,
    refused: BTreeSet<String>,
}

pub(crate) async fn run(
    args: &ImportArgs,
    objects: &Objects,
    volume: &str,
    certificates: &BTreeMap<String, u32>,
    now_ms: i64,
) -> Result<()> {
    let dir = args.dir.clone();
    let export = &blocking(move || Export::read(&dir)).await??;
    objects.check_finalized("imports of users").await?;
    objects.accounts().ensure_s3_volume(volume).await?;
    let mut import = Import {
        args,
        export,
        objects,
        earlier: &Earlier::read(objects).await?,
        certificates,
        own_buckets: own_buckets(objects, volume).await?,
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
    let users = export.of_users.keys().chain(export.of_others.keys());
    let groups = export.of_groups.keys().map(|it| format!("group:{it}"));
    for item in users.map(|it| format!("user:{it}")).chain(groups) {
        if !import.arrived.contains_key(&item) && !import.refused.contains(&item) {
            import.refuse(
                &item,
                "it belongs to LDAP or OpenID Connect: map its claims with `ozone issuer`",
            );
        }
    }
    warn_of_new_buckets(objects, volume).await?;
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
    let (surplus, mut failures) = (import.name_surplus().await?, Vec::new());
    for (items, problem) in [
        (
            import.refused,
            "are not imported: remove their causes, or go without them with --skip",
        ),
        (
            surplus,
            "have more here than in the export: take that away, or leave it with --keep",
        ),
    ] {
        let (count, names) = (items.len(), Vec::from_iter(items).join(","));
        failures.extend((count > 0).then(|| format!("{count} items above {problem} {names}")));
    }
    ensure!(failures.is_empty(), failures.join(". "));
    Ok(())
}

/// In MinIO, only a policy lets a user create buckets.
async fn warn_of_new_buckets(objects: &Objects, volume: &str) -> Result<()> {
    let (kind, name) = (
        ObjectType::Volume,
        KeyName {
            volume,
            bucket: "",
            key: "",
        },
    );
    let (entries, _) = objects.acl(AclTarget { kind, name }).await?;
    if entries
        .iter()
        .any(|it| it.r#type() == AclType::World && it.rights & CREATE != 0)
    {
        report!(
            "ozone: warning: unlike in MinIO, all users may create buckets, and share them. To end that, run `ozone sh volume removeacl -a world::c {volume}`"
        );
    }
    Ok(())
}

async fn own_buckets(objects: &Objects, volume: &str) -> Result<Vec<String>> {
    let (mut names, mut page) = (Vec::new(), Page::default());
    loop {
        let buckets = objects.list_bucket_properties(volume, &page).await?;
        let Some(last) = buckets.last() else {
            return Ok(names);
        };
        page.start.clone_from(&last.bucket_name);
        let own = buckets
            .into_iter()
            .filter(|it| it.mirror.as_ref().is_none_or(|it| !it.is_import));
        names.extend(own.map(|it| it.bucket_name));
    }
}

impl<'a> Import<'a> {
    fn mapped(&self, item: &str) -> Option<&'a str> {
        let found = self.args.map.iter().find(|(old, _)| old == item);
        found.map(|(_, new)| new.as_str())
    }

    fn group_name(&self, old: &'a str) -> &'a str {
        self.mapped(&format!("group:{old}")).unwrap_or(old)
    }

    /// Returns the name of an item that has arrived.
    fn name_here(&self, kind: &str, old: &str) -> Option<&String> {
        self.arrived.get(&format!("{kind}:{old}"))
    }

    fn is_skipped(&self, item: &str) -> bool {
        self.args.skip.iter().any(|it| it == item)
    }

    fn refuse(&mut self, item: &str, reason: impl Display) {
        if !self.is_skipped(item) {
            report!("ozone: {item} is refused: {reason}");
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
            Err(error) if error.is_refusal() => {
                self.refuse(item, format_args!("{error}{remedy}"));
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns why a holder of these policies would have more rights here than in MinIO.
    fn lost_denial(&self, policies: &[&str]) -> Option<String> {
        let mut denying = policies.iter().filter(|it| self.export.has_denial(it));
        let lost = denying.find(|it| self.name_here("policy", it).is_none());
        lost.map(|name| format!("it would lack the Deny of the policy {name}"))
    }

    async fn policy(&mut self, old: &str, document: &Value, volume: &str) -> Result<()> {
        let (item, export) = (format!("policy:{old}"), self.export);
        let name = self.mapped(&item).unwrap_or(old);
        if self.is_skipped(&item) {
            return Ok(());
        }
        let is_used = export.is_used(old);
        if administers(document) {
            if is_used {
                self.refuse(&item, "it grants admin: or kms: actions, which need a place in ozone.administrators here");
            }
            return Ok(());
        }
        let opened = Vec::from_iter(
            self.own_buckets
                .iter()
                .filter(|it| opens(document, it))
                .cloned(),
        );
        if is_used && !opened.is_empty() && self.mapped(&item).is_none() {
            let (count, names) = (
                opened.len(),
                opened[..opened.len().min(NAMED_BUCKETS)].join(", "),
            );
            self.refuse(&item, format_args!(
                "it would open {count} buckets that are not imported, such as {names}: narrow it, or accept that with --map {item}={old}"
            ));
            return Ok(());
        }
        for request in lost_minio_rights(document).into_iter().filter(|_| is_used) {
            report!("ozone: warning: {item} no longer allows {request}");
        }
        let Ok(document) = translated(document).map_err(|reason| self.refuse(&item, reason)) else {
            return Ok(());
        };
        // `ozone policy set` is no remedy: MinIO's own text would deny less here.
        let must_be_new = !self.args.replace.iter().any(|it| it == old);
        let remedy = match must_be_new {
            true => format!(
                ". If it has changed in MinIO, add --replace {old}. If its name is taken, add --map {item}=NEW"
            ),
            false => String::new(),
        };
        let outcome = self
            .objects
            .accounts()
            .set_policy(name, volume, &document, must_be_new)
            .await;
        if self.accepts(&item, outcome, &remedy)? {
            self.arrived.insert(item, name.to_owned());
        }
        Ok(())
    }

    /// Returns the names here of those policies that have arrived.
    fn arrived_policies(&self, policies: &[&str]) -> Vec<String> {
        let found = policies
            .iter()
            .filter_map(|it| self.name_here("policy", it));
        found.cloned().collect()
    }

    /// Returns the names here of those groups of a user that have arrived.
    fn arrived_groups(&self, user: &str) -> Vec<String> {
        let groups = self.export.groups_of(user);
        groups
            .filter_map(|it| self.name_here("group", it))
            .cloned()
            .collect()
    }

    /// Returns the `wanted` groups or policies that `item` lacks. If it has existed before this run, with `had`, it
    /// gets them only with `--extend`: an administrator may have taken them away since.
    fn additions(
        &mut self,
        item: &str,
        noun: &str,
        mut wanted: Vec<String>,
        had: Option<&[String]>,
    ) -> Vec<String> {
        let Some(had) = had else {
            return wanted;
        };
        wanted.retain(|it| !had.contains(it));
        if self.args.extend || wanted.is_empty() {
            return wanted;
        }
        self.refuse(
            item,
            format_args!("it lacks the {noun} {}, {EXTEND}", wanted.join(", ")),
        );
        Vec::new()
    }

    /// Returns whether the OM has accepted all attachments.
    async fn attach(
        &mut self,
        item: &str,
        holder: &Holder,
        policies: &[&str],
        had: Option<&[String]>,
    ) -> Result<bool> {
        for policy in self.additions(item, "policy", self.arrived_policies(policies), had) {
            let outcome = self
                .objects
                .accounts()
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
        let (is_mapped, name) = (self.mapped(item).is_some(), &holder.name);
        let remedy = match (is_mapped, holder.kind()) {
            // Such a user owns something, but has no record yet.
            (true, Kind::User) => {
                format!(". If both are the same, run `ozone user add {name}` first")
            }
            _ => format!(
                ". Add --map {item}=NEW for another name, or --map {item}={name} if both are the same"
            ),
        };
        if exists {
            if !is_mapped {
                self.refuse(item, format_args!("the {holder} exists here{remedy}"));
            }
            return Ok(is_mapped);
        }
        let outcome = self.objects.accounts().add_identity(holder.clone()).await;
        self.accepts(item, outcome, &remedy)
    }

    /// Its members join later.
    async fn group(&mut self, old: &'a str, group: &Group) -> Result<()> {
        let (item, policies) = (
            format!("group:{old}"),
            policies_of(&self.export.of_groups, old),
        );
        let holder = Holder::new(Kind::Group, self.group_name(old));
        let disabled = (group.status != "enabled")
            .then(|| "it is disabled, which no group here can be".to_owned());
        if let Some(reason) = disabled.or(self.lost_denial(&policies)) {
            self.refuse(&item, reason);
            return Ok(());
        }
        if self.is_skipped(&item) {
            return Ok(());
        }
        let existing = self.objects.accounts().info_group(&holder.name).await?;
        let row = existing.as_ref().and_then(|it| it.row.as_ref());
        let own = row.map_or(&[][..], |it| &it.policies);
        // A repetition needs no mapping, as long as it gives no user a membership and no member a policy.
        let is_complete = existing.as_ref().is_some_and(|it| {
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
        let is_ready = is_complete
            || (self.add(&item, &holder, existing.is_some()).await?
                && self
                    .attach(&item, &holder, &policies, existing.is_some().then_some(own))
                    .await?);
        // A group that lacks one of its policies takes no new member, which could miss a Deny.
        if is_ready && !self.refused.contains(&item) {
            self.arrived.insert(item, holder.name);
        }
        Ok(())
    }

    /// Whether `user` has this key already.
    async fn has_key(&self, user: &str, id: &str, secret: &str) -> Result<bool> {
        match self.objects.accounts().lookup_s3_secret(id).await {
            Ok(found) => {
                Ok(found.secret_key() == secret && found.user.as_deref().unwrap_or(id) == user)
            }
            Err(error) if error.is_refusal() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns why the user would have other rights as `name` than in MinIO.
    fn objection(&self, old: &'a str, name: &str) -> Option<String> {
        let (export, mut policies) = (self.export, policies_of(&self.export.of_users, old));
        if let Some(reason) = self.lost_denial(&policies) {
            return Some(reason);
        }
        for group in export.groups_of(old) {
            let shared = policies_of(&export.of_groups, group);
            // The refusal of a group fails the command, and leaves its earlier members in it.
            let groups_here = self.earlier.row(name).map_or(&[][..], |it| &it.groups);
            let stays = self.refused.contains(&format!("group:{group}"))
                && groups_here.iter().any(|it| it == self.group_name(group));
            if !stays
                && self.name_here("group", group).is_none()
                && shared.iter().any(|it| export.has_denial(it))
            {
                return Some(format!("it would lack a Deny of the group {group}"));
            }
            policies.extend(shared);
        }
        let by_name = policies.into_iter().find(|it| {
            name != old
                && self.name_here("policy", it).is_some()
                && export.policies.get(*it).is_some_and(uses_name)
        });
        by_name.map(|it| format!("the policy {it} depends on its name, so it cannot get another"))
    }

    /// A key works only once its user has all its denials. A disabled user gets its grants only after it is disabled.
    async fn user(&mut self, old: &'a str, user: &User) -> Result<()> {
        let item = format!("user:{old}");
        let name = self.mapped(&item).unwrap_or(old);
        if let Some(reason) = self.objection(old, name) {
            self.refuse(&item, reason);
        }
        let (holder, is_enabled) = (Holder::new(Kind::User, name), user.status == "enabled");
        let mut is_ready = !self.is_skipped(&item)
            && !self.refused.contains(&item)
            && self.admit(old, &holder, user).await?
            && (!is_enabled || self.grant(old, &holder).await?);
        if is_ready {
            let request = CreateS3KeyRequest {
                user: name.to_owned(),
                ..Default::default()
            };
            self.key(old, &user.secret_key, request).await?;
        }
        for (id, account) in &self.export.accounts {
            if account.parent == old {
                self.service_account(id, account, is_ready.then_some(name))
                    .await?;
            }
        }
        if is_ready && !is_enabled {
            if !self.earlier.is_disabled(name) {
                let request = SetUserRequest {
                    user: name.to_owned(),
                    disabled: Some(true),
                    ..Default::default()
                };
                self.objects.accounts().set_user(request).await?;
                output::line(format_args!("{name} is disabled, as {item} is in MinIO."))?;
            }
            is_ready = self.grant(old, &holder).await?;
        }
        if is_ready {
            self.arrived.insert(item, name.to_owned());
        }
        Ok(())
    }

    /// Adds the user, unless an earlier run has done so. Returns whether it may get its keys and its grants.
    async fn admit(&mut self, old: &str, holder: &Holder, user: &User) -> Result<bool> {
        let (item, name) = (format!("user:{old}"), &holder.name);
        if self.has_key(name, old, &user.secret_key).await? {
            return Ok(true);
        }
        let (summary, is_enabled) = (
            self.objects.accounts().info_user(name).await?,
            user.status == "enabled",
        );
        let (row, is_known) = (&summary.row, self.earlier.key(name, old).is_some());
        let exists = row.added_ms != 0
            || summary.uid.is_some()
            || summary.s3_keys > 0
            || self.certificates.contains_key(name);
        if is_known && row.disabled_ms != 0 && !is_enabled {
            // The OM shows no secret of a disabled user, so only a mapping lets it get more rights.
            let policies = self.arrived_policies(&policies_of(&self.export.of_users, old));
            if policies.iter().all(|it| row.policies.contains(it))
                && self
                    .arrived_groups(old)
                    .iter()
                    .all(|it| row.groups.contains(it))
            {
                return Ok(true);
            }
        } else if exists && !is_known && !is_enabled {
            let reason = format!("it is disabled, and {name} exists here: add --map {item}=NEW");
            self.refuse(&item, reason);
            return Ok(false);
        }
        // An imported user that has lost all its keys here looks like one that no run has seen.
        if exists
            && self.mapped(&item).is_some()
            && self.earlier.row(name).is_none()
            && !self.args.extend
        {
            self.refuse(&item, format_args!("{name} lacks its keys, {EXTEND}"));
            return Ok(false);
        }
        self.add(&item, holder, exists).await
    }

    /// Returns whether the user has got its policies and its groups.
    async fn grant(&mut self, old: &str, user: &Holder) -> Result<bool> {
        let (item, members) = (format!("user:{old}"), std::slice::from_ref(&user.name));
        let row = self.earlier.row(&user.name);
        for group in self.additions(
            &item,
            "group",
            self.arrived_groups(old),
            row.map(|it| &*it.groups),
        ) {
            let outcome = self
                .objects
                .accounts()
                .set_members(&group, members, false)
                .await;
            if !self.accepts(&item, outcome, "")? {
                return Ok(false);
            }
        }
        let policies = policies_of(&self.export.of_users, old);
        self.attach(&item, user, &policies, row.map(|it| &*it.policies))
            .await
    }

    async fn service_account(
        &mut self,
        id: &str,
        account: &ServiceAccount,
        owner: Option<&str>,
    ) -> Result<()> {
        let parent = &account.parent;
        let owner = owner.ok_or_else(|| {
            format!("its user {parent} is not imported. To give it to a user here, add --map user:{parent}=NAME")
        });
        match owner.and_then(|it| account.request(it, self.now_ms)) {
            Ok(request) => self.key(id, &account.secret_key, request).await?,
            Err(reason) => self.refuse(&format!("key:{id}"), reason),
        }
        Ok(())
    }

    async fn key(&mut self, id: &str, secret: &str, mut request: CreateS3KeyRequest) -> Result<()> {
        let item = format!("key:{id}");
        if self.is_skipped(&item) {
            return Ok(());
        }
        // A key of MinIO's root goes to a user that exists here, and may have been its only imported one.
        let account = self.export.accounts.get(id);
        let is_of_root = account.is_some_and(|it| !self.export.users.contains_key(&it.parent));
        if let Some(key) = self.earlier.key(&request.user, id) {
            let has_secret = self.earlier.is_disabled(&request.user)
                || self.has_key(&request.user, id, secret).await?;
            if !has_secret || !earlier::has_limits(key, &request, self.now_ms) {
                self.refuse(&item, "it has another secret, policy or expiry here: delete it, and repeat the command");
                return Ok(());
            }
        } else if (is_of_root || self.earlier.row(&request.user).is_some()) && !self.args.extend {
            self.refuse(
                &item,
                format_args!("{} lacks this key, {EXTEND}", request.user),
            );
            return Ok(());
        } else {
            request.name = Some(earlier::marked(request.name.as_deref()));
            (request.given_id, request.given_secret) =
                (Some(id.to_owned()), Some(secret.to_owned()));
            let outcome = self.objects.accounts().create_s3_key(request).await;
            if !self.accepts(&item, outcome, "")? {
                return Ok(());
            }
        }
        self.arrived.insert(item, id.to_owned());
        Ok(())
    }
}
