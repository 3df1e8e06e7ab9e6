//! The results of earlier imports, and their differences from the export.
//!
//! Suppose that MinIO has lost the user `ann` since the first import. The export then says nothing about her, so only the
//! name of her key here shows its origin. The command names that key, but does not delete it: it may be from another MinIO.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use ozone_client::Objects;
use ozone_common::report;
use ozone_proto::namespace::UserRow;
use ozone_proto::om::{CreateS3KeyRequest, S3Key};

use super::Import;
use super::export::policies_of;

/// Ends the name of each imported key.
const MARK: &str = "from MinIO";
/// The OM counts the life of a key by its own clock, which S3 lets differ by so much.
const CLOCK_SKEW_MS: u64 = 15 * 60 * 1000;

/// Returns the name of an imported key that has `name` in MinIO.
pub(super) fn marked(name: Option<&str>) -> String {
    name.map_or(MARK.to_owned(), |it| format!("{it}, {MARK}"))
}

/// Whether the key has the policy and the expiry that `request` would give it.
pub(super) fn has_limits(key: &S3Key, request: &CreateS3KeyRequest, now_ms: i64) -> bool {
    let end_ms = request
        .valid_seconds
        .map(|it| now_ms.saturating_add_unsigned(it * 1000));
    key.scope == request.document && key.expires_ms().abs_diff(end_ms.unwrap_or(0)) <= CLOCK_SKEW_MS
}

/// The users that have had imported keys before this run, with those keys.
pub(super) struct Earlier(BTreeMap<String, (UserRow, Vec<S3Key>)>);

impl Earlier {
    pub(super) async fn read(objects: &Objects) -> Result<Self> {
        let (mut users, mut start, mut more) = (BTreeMap::new(), String::new(), true);
        while more {
            let page = objects
                .accounts()
                .list_users(&start, 0, &BTreeMap::new())
                .await?;
            more = page.more();
            for user in page.users {
                start.clone_from(&user.name);
                let mut keys = objects.accounts().list_s3_keys(&user.name).await?;
                keys.retain(|it| it.name().ends_with(MARK));
                if !keys.is_empty() {
                    users.insert(user.name, (user.row, keys));
                }
            }
        }
        Ok(Self(users))
    }

    pub(super) fn key(&self, user: &str, id: &str) -> Option<&S3Key> {
        self.0.get(user)?.1.iter().find(|it| it.access_id == id)
    }

    pub(super) fn row(&self, user: &str) -> Option<&UserRow> {
        Some(&self.0.get(user)?.0)
    }

    pub(super) fn is_disabled(&self, user: &str) -> bool {
        self.row(user).is_some_and(|it| it.disabled_ms != 0)
    }
}

impl Import<'_> {
    fn is_refused(&self, kind: &str, old: &str) -> bool {
        self.refused.contains(&format!("{kind}:{old}"))
    }

    /// Whether the export has this key of `user` unchanged, and only the refusal of its user has kept it from arriving.
    async fn awaits_user(&self, user: &str, key: &S3Key) -> Result<bool> {
        let (export, id) = (self.export, &key.access_id);
        let account = export.accounts.get(id);
        let old = account.map_or(id, |it| &it.parent);
        let Some(owner) = export
            .users
            .get(old)
            .filter(|_| self.is_refused("user", old))
        else {
            return Ok(false);
        };
        let has_same_limits = account.is_none_or(|it| {
            it.request(user, self.now_ms)
                .is_ok_and(|it| has_limits(key, &it, self.now_ms))
        });
        let secret = account.map_or(&owner.secret_key, |it| &it.secret_key);
        // The OM shows no secret of a disabled user.
        Ok(has_same_limits
            && (self.earlier.is_disabled(user)
                || (owner.status == "enabled" && self.has_key(user, id, secret).await?)))
    }

    /// Returns those of a holder's `own` policies that it may lose, if the export gives it `policies`.
    fn surplus_policies(&self, mut own: Vec<String>, policies: &[&str]) -> Vec<String> {
        // Any of them may be the earlier form of a refused one.
        if policies.iter().any(|it| self.is_refused("policy", it)) {
            return Vec::new();
        }
        for &old in policies {
            if self.name_here("policy", old).is_some() || self.export.has_denial(old) {
                let name = self.mapped(&format!("policy:{old}")).unwrap_or(old);
                own.retain(|it| it != name);
            }
        }
        own
    }

    /// Names each key, membership and attachment that the export no longer has. Returns the items that `--keep` does not excuse.
    pub(super) async fn name_surplus(&self) -> Result<BTreeSet<String>> {
        let (export, mut items, mut groups) = (self.export, BTreeSet::new(), BTreeSet::new());
        let mut report = |item: String, what: String, remedy: String| {
            if !self.args.keep.contains(&item) {
                report!("ozone: {item} differs from the export: {what}. Run `ozone {remedy}`");
                items.insert(item);
            }
        };
        for (user, (_, keys)) in &self.earlier.0 {
            for key in keys {
                let id = &key.access_id;
                if key.expires_ms.is_none_or(|it| it > self.now_ms)
                    && self.name_here("key", id).is_none()
                    && !self.awaits_user(user, key).await?
                {
                    let remedy = format!("s3 deletekey -u {user} {id}");
                    report(
                        format!("key:{id}"),
                        "it is still valid here".to_owned(),
                        remedy,
                    );
                }
            }
        }
        // The item, its policies here and in the export, and its option in `ozone policy`.
        let mut holders = Vec::new();
        for old in export.users.keys() {
            let item = format!("user:{old}");
            let user = self.mapped(&item).unwrap_or(old);
            let Some(row) = self.earlier.row(user) else {
                continue;
            };
            let wanted = Vec::from_iter(export.groups_of(old).map(|it| self.group_name(it)));
            // Any of its groups may stand for a refused one, under the name of an earlier mapping.
            let is_known = !export.groups_of(old).any(|it| self.is_refused("group", it));
            for group in row
                .groups
                .iter()
                .filter(|it| is_known && !wanted.contains(&it.as_str()))
            {
                let remedy = format!("group leave {group} {user}");
                report(item.clone(), format!("it is in the group {group}"), remedy);
            }
            groups.extend(export.groups_of(old));
            let policies = policies_of(&export.of_users, old);
            holders.push((
                item,
                row.policies.clone(),
                policies,
                format!("--user {user}"),
            ));
        }
        for old in groups {
            if let Some(group) = self.name_here("group", old) {
                let row = self
                    .objects
                    .accounts()
                    .info_group(group)
                    .await?
                    .and_then(|it| it.row);
                let (own, policies) = (
                    row.unwrap_or_default().policies,
                    policies_of(&export.of_groups, old),
                );
                holders.push((
                    format!("group:{old}"),
                    own,
                    policies,
                    format!("--group {group}"),
                ));
            }
        }
        for (item, own, policies, option) in holders {
            for policy in self.surplus_policies(own, &policies) {
                let remedy = format!("policy detach {policy} {option}");
                report(item.clone(), format!("it has the policy {policy}"), remedy);
            }
        }
        Ok(items)
    }
}
