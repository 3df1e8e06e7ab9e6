//! Finds the further users to which a target would show the imported objects.

use ozone_client::objects::{AclTarget, KeyName};
use ozone_client::proto::{AclEntry, AclType};
use ozone_client::wire::om::BucketInfo;
use ozone_client::wire::om::ozone_obj::ObjectType;

use crate::bucket::{Bucket, if_found};
use crate::error::Result;
use crate::protection::has_grants;

/// Returns the reason with its remedy. Must precede the first pass, which sets the grants of the source.
pub(super) async fn objection(
    to: &Bucket,
    existing: Option<&BucketInfo>,
) -> Result<Option<String>> {
    if let Some(info) = existing
        && let Some(reason) = of_bucket(to, info.owner()).await?
    {
        return Ok(Some(reason));
    }
    // The ACL of a volume opens none of its objects, but its owner has all rights.
    let objects = to.client.objects();
    if let Some((_, owner)) = if_found(objects.acl(target(to, ObjectType::Volume, "")).await)?
        && owner != to.client.caller().user
        && !objects.accounts().info_user(&owner).await?.administrator
    {
        return Ok(Some(format!(
            "is in a volume of {owner}, and that user could read all objects: name another volume"
        )));
    }
    Ok(None)
}

async fn of_bucket(to: &Bucket, owner: &str) -> Result<Option<String>> {
    let (objects, caller) = (to.client.objects(), to.client.caller());
    if owner != caller.user {
        return Ok(Some(format!(
            "belongs to {owner}, and that user could read all objects: name a new bucket"
        )));
    }
    let rules = objects.bucket_policy(&to.volume, &to.name).await?;
    if has_grants(rules.document()) || !rules.prefix_acls.is_empty() {
        return Ok(Some(
            "has a policy or prefix ACLs that could open the objects to others: remove them"
                .to_owned(),
        ));
    }
    if rules.enforces_acls != Some(true) {
        return Ok(None);
    }
    // Each new bucket admits the group of its owner.
    let is_own = |entry: &AclEntry| match entry.r#type() {
        AclType::User => entry.name == owner,
        AclType::Group => entry.id == Some(caller.gid),
        _ => false,
    };
    let (entries, _) = objects
        .acl(target(to, ObjectType::Bucket, &to.name))
        .await?;
    let is_open = entries
        .iter()
        .any(|it| !it.is_default && it.grants() != 0 && !is_own(it));
    Ok(is_open.then(|| {
        "has an ACL that admits others: remove their entries with `ozone sh bucket removeacl`"
            .to_owned()
    }))
}

fn target<'a>(to: &'a Bucket, kind: ObjectType, bucket: &'a str) -> AclTarget<'a> {
    let name = KeyName {
        volume: &to.volume,
        bucket,
        key: "",
    };
    AclTarget { kind, name }
}
