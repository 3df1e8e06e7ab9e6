//! Users, groups, their S3 keys, and the policies and quotas of buckets.

use std::collections::BTreeMap;

use ozone_client::Objects;
use ozone_client::objects::Page;
use ozone_common::caller::{Caller, group_name, groups_of, user_id};
use ozone_proto::identity::ExplainAccessRequest;
use ozone_proto::namespace::{KeyRef, Quota, Usage};
use ozone_proto::om::BucketInfo;

use super::browse::{directory_prefix, is_denial, may_list};
use super::replies::people::{AccessKey, Grantee, Grantees, Limits, Owner, People, Policy, User};
use super::{Call, PAGE, Result, accounting, key_name};

/// The actions on a bucket that the console offers only to visitors that may take them.
const ON_BUCKET: [&str; 5] = [
    "PutBucketPolicy",
    "PutBucketVersioning",
    "PutBucketObjectLockConfiguration",
    "PutLifecycleConfiguration",
    "PutEncryptionConfiguration",
];
/// Stands for a name that does not exist yet.
const NEW_NAME: &str = "a-new-name";
/// Each volume costs a request.
const LISTED_VOLUMES: u32 = 100;

fn owner(name: &str, usage: Usage) -> Owner {
    Owner {
        content: accounting::content(usage),
        name: name.to_owned(),
    }
}

/// The owners of files, with the groups that Recon's host knows. Other visitors than operators see only their own files.
pub(super) async fn usage(call: Call) -> Result<People> {
    let (own, sees_all) = (
        call.visitor.name().map(str::to_owned),
        call.visitor.check_sees_cluster().is_ok(),
    );
    call.read(move |view| {
        let mut users: BTreeMap<_, _> = own
            .iter()
            .map(|name| (name.clone(), Usage::default()))
            .collect();
        let mut groups = BTreeMap::<u32, Usage>::new();
        for row in view
            .owners()?
            .into_iter()
            .filter(|row| sees_all || Some(&row.user) == own.as_ref())
        {
            *groups.entry(row.gid).or_default() += row.usage.unwrap_or_default();
            *users.entry(row.user).or_default() += row.usage.unwrap_or_default();
        }
        let user = |(name, usage): (String, Usage)| {
            let gids = user_id(&name)
                .and_then(|_| groups_of(&name, Caller::named(&name).gid).ok())
                .unwrap_or_default();
            User {
                owner: owner(&name, usage),
                groups: gids.into_iter().map(group_name).collect(),
            }
        };
        let users: Vec<_> = users.into_iter().take(PAGE).map(user).collect();
        let groups: Vec<_> = groups
            .into_iter()
            .take(PAGE)
            .map(|(gid, usage)| owner(&group_name(gid), usage))
            .collect();
        Ok(People { users, groups })
    })
    .await
}

/// The permanent keys of `user`, or those that it has made for others, without their secrets.
pub(super) async fn keys(call: Call) -> Result<Vec<AccessKey>> {
    call.visitor.check_console_key()?;
    let (client, user) = (call.client().await?, call.text("user"));
    let keys = match call.parsed("madeForOthers", false)? {
        true => client.accounts().keys_made_for_others(user).await?,
        false => client.accounts().list_s3_keys(user).await?,
    };
    Ok(keys
        .iter()
        .map(|key| AccessKey {
            access_key: key.access_id.clone(),
            user: key.user.clone().unwrap_or_else(|| user.to_owned()),
            created: key.created_ms,
            name: key.name.clone(),
            creator: key.creator.clone(),
            expires: key.expires_ms,
            last_used: key.last_used_ms,
            policy: key.scope.clone(),
        })
        .collect())
}

/// Keeps the buckets whose usage an ordinary user may know. It includes the private directories of others, so she sees
/// it only as the owner, or if she may list the bucket and must stay within its quota.
async fn accountable(
    objects: &Objects,
    volume: &str,
    mut buckets: Vec<BucketInfo>,
) -> Result<Vec<BucketInfo>> {
    buckets.retain(|it| {
        let quota = Quota::from_signed(it.quota_in_bytes(), it.quota_in_namespace());
        it.source_bucket.is_none() && (it.owner() == objects.user() || quota != Quota::default())
    });
    let names = buckets.iter().map(|it| it.bucket_name.clone()).collect();
    let mut verdicts = may_list(objects, key_name(volume), names)
        .await?
        .into_iter();
    buckets.retain(|_| verdicts.next().unwrap_or(false));
    Ok(buckets)
}

/// The volumes that the visitor may list, and the buckets whose usage it may know, with their quotas.
pub(super) async fn buckets(call: Call) -> Result<Vec<Limits>> {
    let (client, page) = (call.client().await?, |limit| Page {
        limit,
        ..Page::default()
    });
    let limits = |path: String, owner: &str, (space, names): (i64, i64), used: (u64, u64)| {
        let Quota { space, names } = Quota::from_signed(space, names);
        Limits {
            path,
            owner: owner.to_owned(),
            space_quota: space,
            names_quota: names,
            space: used.0,
            names: used.1,
        }
    };
    let mut all = Vec::new();
    for volume in client
        .objects()
        .list_volumes(None, &page(LISTED_VOLUMES))
        .await?
    {
        let buckets = match client
            .objects()
            .list_buckets(&volume.volume, &page(PAGE as u32))
            .await
        {
            Err(error) if is_denial(&error) || error.is_not_found() => continue,
            listed if call.visitor.reads_all() => listed?,
            listed => accountable(client.objects(), &volume.volume, listed?).await?,
        };
        let used = (
            buckets
                .iter()
                .map(BucketInfo::used_bytes)
                .fold(0, u64::saturating_add),
            volume.used_namespace(),
        );
        let quota = (
            volume.quota_in_bytes().cast_signed(),
            volume.quota_in_namespace(),
        );
        all.push(limits(
            format!("/{}", volume.volume),
            &volume.owner_name,
            quota,
            used,
        ));
        all.extend(
            buckets
                .iter()
                .filter(|it| it.source_bucket.is_none())
                .map(|it| {
                    let path = format!("/{}/{}", it.volume_name, it.bucket_name);
                    limits(
                        path,
                        it.owner(),
                        (it.quota_in_bytes(), it.quota_in_namespace()),
                        (it.used_bytes(), it.used_namespace()),
                    )
                }),
        );
    }
    Ok(all)
}

pub(super) async fn policy(call: Call) -> Result<Policy> {
    let name = key_name(call.text("path"));
    let found = call
        .client()
        .await?
        .objects()
        .bucket_policy(name.volume, name.bucket)
        .await?;
    Ok(Policy {
        document: found.document().to_owned(),
        is_public: found.is_public(),
    })
}

/// The actions that the visitor may take at `path`, by their names in S3.
pub(super) async fn rights(call: Call) -> Result<Vec<String>> {
    let name = key_name(call.text("path"));
    let new_key = format!("{}{NEW_NAME}", directory_prefix(name.key));
    let questions: Vec<(&str, String, &[&str])> = match (name.volume, name.bucket) {
        ("", _) => {
            let may_create = call.visitor.name().is_none() || call.visitor.reads_all();
            return Ok(Vec::from_iter(
                may_create.then(|| "CreateVolume".to_owned()),
            ));
        }
        (_, "") => vec![(NEW_NAME, String::new(), &["CreateBucket"])],
        (_, bucket) => vec![
            (bucket, String::new(), &ON_BUCKET),
            (bucket, new_key, &["PutObject"]),
        ],
    };
    let (client, mut allowed) = (call.client().await?, Vec::new());
    for (bucket, key, actions) in questions {
        let request = ExplainAccessRequest {
            user: client.objects().user().to_owned(),
            target: Some(KeyRef {
                volume: name.volume.to_owned(),
                bucket: bucket.to_owned(),
                key,
            }),
            actions: actions.iter().map(|it| (*it).to_owned()).collect(),
            ..Default::default()
        };
        let verdicts = client.accounts().explain_access(request).await?.verdicts;
        allowed.extend(
            verdicts
                .into_iter()
                .filter(|it| it.allowed)
                .map(|it| it.action),
        );
    }
    Ok(allowed)
}

/// The rules that let users into a bucket.
pub(super) async fn grantees(call: Call) -> Result<Grantees> {
    let (name, client) = (key_name(call.text("path")), call.client().await?);
    let (grants, more) = client
        .accounts()
        .list_grants(name.volume, name.bucket)
        .await?;
    let grantees = grants.into_iter().map(|it| Grantee {
        name: it.grantee,
        rule: it.rule,
        refusal: it.refusal,
    });
    Ok(Grantees {
        grantees: grantees.collect(),
        more,
    })
}
