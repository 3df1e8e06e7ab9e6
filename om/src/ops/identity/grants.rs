//! Lists the rules that let users into a bucket. No grant is left out because of a `Deny`, which may depend on the request.

use ozone_kv::Keys;
use ozone_proto::identity::holder::Kind;
use ozone_proto::identity::{Grant, Holder};
use ozone_proto::namespace::{AclEntry, AclType, KeyRef, Statement};
use ozone_proto::om::ozone_obj::{ObjectType, StoreType};
use ozone_proto::om::{GetAclRequest, OzoneAclInfo, OzoneObj, Status};

use crate::access::admins::Admins;
use crate::access::identities::{self, Person};
use crate::access::{allowances_in, disabled, rules};
use crate::error::Result;
use crate::ops::operation::ReadOperation;
use crate::ops::rights::acl::complete_acls;
use crate::replica::Replica;
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of grants in a reply.
const MAX_GRANTS: usize = 1000;
/// Ends the key by which a grant is tried.
const SAMPLE: &str = "a-new-name";

enum Grantee {
    One(Holder),
    Many(String),
}

impl Grantee {
    fn user(name: &str) -> Self {
        Self::One(Holder::new(Kind::User, name))
    }
}

/// The grantee, the description of the rule, and a prefix of the keys that it covers.
struct Found(Grantee, String, String);

/// Returns the grants, and whether there are more.
pub(super) async fn list(at: KeyRef, replica: &Replica) -> Result<(Vec<Grant>, bool)> {
    if !replica.enforces_acls() {
        let open = Grant {
            grantee: "all users".to_owned(),
            rule: "ACLs are off".to_owned(),
            refusal: String::new(),
        };
        return Ok((vec![open], false));
    }
    let own = at.clone();
    let lists = replica.read(move |store| acls(&own, &store.view()));
    let mut by_acls = Vec::new();
    for (prefix, mut acl) in lists.await? {
        complete_acls(&mut acl, replica).await?;
        let entries = acl.iter().map(AclEntry::from);
        by_acls.extend(
            entries
                .filter(|it| it.grants() != 0)
                .map(|it| of_entry(&it, &prefix)),
        );
    }
    let (admins, time_ns) = (replica.administrators().await?, replica.clock.wall_ns());
    let judged = replica.scan(move |store| {
        let rows = store.view();
        let owner = namespace::bucket(&rows, &at.volume, &at.bucket)?.owner;
        by_acls.retain(
            |it| !matches!(&it.0, Grantee::One(it) if *it == Holder::new(Kind::User, &owner)),
        );
        let owners = [
            (owner, "Owns the bucket"),
            (
                namespace::volume(&rows, &at.volume)?.owner,
                "Owns the volume",
            ),
        ];
        let mut all = Vec::from(
            owners.map(|(user, rule)| Found(Grantee::user(&user), rule.to_owned(), String::new())),
        );
        all.extend(by_acls);
        all.extend(by_bucket_policy(&at, &rows)?);
        all.extend(by_named_policies(&at, &rows)?);
        let more = all.len() > MAX_GRANTS;
        let judge = |found| judge(found, &at, (&admins, time_ns), &rows);
        let grants = all.into_iter().take(MAX_GRANTS).map(judge);
        Ok((grants.collect::<Result<_>>()?, more))
    });
    judged.await
}

/// Returns the ACL of the bucket, and those of its prefixes.
fn acls(at: &KeyRef, rows: &impl Rows) -> Result<Vec<(String, Vec<OzoneAclInfo>)>> {
    let obj = OzoneObj {
        res_type: ObjectType::Bucket.into(),
        store_type: StoreType::Ozone.into(),
        path: format!("/{}/{}", at.volume, at.bucket),
    };
    let mut all = vec![(String::new(), GetAclRequest { obj }.read(rows)?.acls)];
    let rules = rules::of(rows, &namespace::bucket(rows, &at.volume, &at.bucket)?)?;
    for it in rules.prefixes {
        all.push((it.prefix, it.acls.into_iter().map(Into::into).collect()));
    }
    Ok(all)
}

fn of_entry(entry: &AclEntry, prefix: &str) -> Found {
    let grantee = match entry.r#type() {
        AclType::User => Grantee::user(&entry.name),
        AclType::Group => Grantee::One(Holder::new(Kind::Group, &entry.name)),
        AclType::World => Grantee::Many("all users".to_owned()),
        AclType::Anonymous => Grantee::Many("everyone".to_owned()),
        AclType::ClientIp | AclType::Unknown => Grantee::Many(format!("network {}", entry.name)),
    };
    let rule = match prefix {
        "" => format!("ACL {entry:#}"),
        _ => format!("ACL {entry:#} of the prefix {prefix}"),
    };
    Found(grantee, rule, prefix.to_owned())
}

fn of_statement(grantee: Grantee, policy: &str, statement: &Statement) -> Found {
    let but = |is_inverted| if is_inverted { "all but " } else { "" };
    let keys = statement.resources.iter();
    let keys = Vec::from_iter(keys.filter_map(|it| it.strip_prefix('/')));
    let actions = statement.actions.join(", ");
    let mut rule = format!("{policy}: {}{actions}", but(statement.except_actions));
    if !keys.is_empty() {
        rule = format!(
            "{rule} on {}{}",
            but(statement.except_resources),
            keys.join(", ")
        );
    }
    if !statement.conditions.is_empty() {
        rule.push_str(", under conditions");
    }
    let first = keys.first().filter(|_| !statement.except_resources);
    let prefix = first.and_then(|it| it.split(['*', '?', '$']).next());
    Found(grantee, rule, prefix.unwrap_or_default().to_owned())
}

fn by_bucket_policy(at: &KeyRef, rows: &impl Rows) -> Result<Vec<Found>> {
    let rules = rules::of(rows, &namespace::bucket(rows, &at.volume, &at.bucket)?)?;
    let mut found = Vec::new();
    for statement in rules.policy.iter().flat_map(|it| &it.statements) {
        for user in statement.users.iter().filter(|_| !statement.deny) {
            let grantee = match user.as_str() {
                "*" => Grantee::Many("everyone".to_owned()),
                user => Grantee::user(user),
            };
            found.push(of_statement(grantee, "Bucket policy", statement));
        }
    }
    Ok(found)
}

fn by_named_policies(at: &KeyRef, rows: &impl Rows) -> Result<Vec<Found>> {
    let mut found = Vec::new();
    let mut add = |kind, name: String, policies: Vec<String>| {
        // A resource such as `${aws:username}/*` serves the member that has the bucket's name.
        let user = if kind == Kind::Group {
            &at.bucket
        } else {
            &name
        };
        for policy in policies {
            let row = identities::policy(rows, &policy)?.filter(|it| it.volume == at.volume);
            let document = row.and_then(|it| it.policy).unwrap_or_default();
            for statement in allowances_in(&document, &at.bucket, user) {
                if found.len() <= MAX_GRANTS {
                    let grantee = Grantee::One(Holder::new(kind, &name));
                    found.push(of_statement(
                        grantee,
                        &format!("Policy {policy}"),
                        &statement,
                    ));
                }
            }
        }
        Ok(())
    };
    tables::GROUP.for_each(rows, Keys::all(), |key, row| {
        add(Kind::Group, key.name(), row.policies)
    })?;
    tables::USER.for_each(rows, Keys::all(), |key, row| {
        let kind = if row.is_role { Kind::Role } else { Kind::User };
        add(kind, key.name(), row.policies)
    })?;
    Ok(found)
}

/// Adds the reason for which the grantee is refused all the same.
fn judge(
    Found(grantee, rule, prefix): Found,
    at: &KeyRef,
    (admins, time_ns): (&Admins, u64),
    rows: &impl Rows,
) -> Result<Grant> {
    let holder = match grantee {
        Grantee::One(holder) => holder,
        Grantee::Many(grantee) => {
            return Ok(Grant {
                grantee,
                rule,
                refusal: String::new(),
            });
        }
    };
    let person = match holder.kind() {
        Kind::Group => Person::member_of(rows, &holder.name)?,
        Kind::User | Kind::Role => Person::read(rows, &holder.name, None)?,
    };
    let standing = admins.standing_of(&person, true);
    let sample = KeyRef {
        key: format!("{prefix}{SAMPLE}"),
        ..at.clone()
    };
    let outcome = disabled::check(rows, &person.name)
        .and_then(|()| person.check(standing))
        .and_then(|()| Principal::of_person(&person, standing, time_ns).full_denial(&sample, rows));
    let refusal = match outcome {
        Ok(denial) => denial.unwrap_or_default(),
        Err(error) if error.status() == Status::PermissionDenied => error.message(),
        // The prefix may be no valid path.
        Err(error) if error.is_refusal() => String::new(),
        Err(error) => return Err(error),
    };
    Ok(Grant {
        grantee: holder.to_string(),
        rule,
        refusal,
    })
}
