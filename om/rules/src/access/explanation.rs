//! Tells why a caller may or may not do something. The decision is that of a real request.

use ozone_model::native_acl::Identity;
use ozone_proto::identity::AttachedPolicies;
use ozone_proto::namespace::{AclEntry, AclType, KeyRef, Policy, RequestFacts};
use ozone_proto::om::Standing;
use ozone_proto::version::{self, VersionId};

use super::actions::{self, READ_TAGS, Scope, WRITE_TAGS};
use super::attached::is_attached_grant;
use super::decision::Ground;
use super::identities::Person;
use super::place::Place;
use super::rights::Right;
use crate::error::{Result, refuse};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::state::{mirror, namespace};
use crate::store::layout_version::LayoutVersion;
use crate::store::rows::Rows;

/// The actions that can be explained, each with its right, and whether a request names it besides that right.
const RIGHTS: [(&str, Right, bool); 19] = [
    ("getobject", Right::Read, false),
    ("putobject", Right::Put, false),
    ("deleteobject", Right::Delete, false),
    ("listbucket", Right::List, false),
    ("getobjectacl", Right::ReadAcl, false),
    ("putobjectacl", Right::WriteAcl, false),
    (READ_TAGS, Right::Read, true),
    (WRITE_TAGS, Right::Write, true),
    ("createbucket", Right::Create, false),
    ("deletebucket", Right::Delete, false),
    ("deletevolume", Right::Delete, false),
    ("getbucketacl", Right::ReadAcl, false),
    ("putbucketacl", Right::WriteAcl, false),
    ("getbucketpolicy", Right::Own, true),
    ("putbucketpolicy", Right::Own, true),
    setting("putbucketversioning"),
    setting("putbucketobjectlockconfiguration"),
    setting("putlifecycleconfiguration"),
    setting("putencryptionconfiguration"),
];

const fn setting(action: &'static str) -> (&'static str, Right, bool) {
    (action, Right::Action(action), false)
}

impl Principal {
    /// Returns the caller of a request that `person` makes through a gateway with TLS, from no known address.
    pub fn of_person(person: &Person, standing: Standing, time_ns: u64) -> Self {
        let account = person.account.as_ref();
        Self {
            identity: Identity {
                user: person.name.clone(),
                groups: person.groups.clone(),
                uid: account.map(|it| it.uid),
                gids: account
                    .iter()
                    .flat_map(|it| &it.groups)
                    .map(|it| it.gid)
                    .collect(),
                ..Identity::default()
            },
            standing,
            is_confined: false,
            is_from_host: false,
            known_names: None,
            subtree: None,
            is_for_any_user: false,
            session_policy: None,
            attached: match standing {
                Standing::Exempt => AttachedPolicies::default(),
                _ => person.attached.clone(),
            },
            s3_action: None,
            is_versioned: false,
            facts: Some(RequestFacts::of_transport(true)),
            time_ns,
            session: 0,
            layout: LayoutVersion::CURRENT,
        }
    }

    /// Returns the ground on which the caller may take an action such as `s3:GetObject`, or fails as the request would.
    pub fn explain(&self, action: &str, at: &KeyRef, rows: &dyn Rows) -> Result<String> {
        let wanted = action.to_ascii_lowercase();
        let wanted = wanted.strip_prefix("s3:").unwrap_or(&wanted);
        if let "getobjectversion" | "deleteobjectversion" = wanted {
            let target = Target::Key(&at.volume, &at.bucket, &at.key);
            let current = Place::find(&rows, Right::Read, target, self)?.and_then(|it| it.target);
            let key = version::address(
                &at.key,
                current.map_or(VersionId::Null, |it| it.version_id()),
            );
            return self.explain(
                wanted.trim_end_matches("version"),
                &KeyRef { key, ..at.clone() },
                rows,
            );
        }
        let Some((name, right, is_named)) = RIGHTS.into_iter().find(|it| it.0 == wanted) else {
            let known = Vec::from_iter(RIGHTS.map(|it| it.0)).join(", ");
            return Err(refuse::invalid(format!(
                "cannot explain {action}: choose one of {known}"
            )));
        };
        let is_on_key = actions::all().any(|it| it == (name, Scope::Key));
        if is_on_key && at.key.is_empty() {
            return Err(refuse::invalid(format!("{action} needs the name of a key")));
        }
        let target = match is_on_key || right == Right::List {
            true => Target::Key(&at.volume, &at.bucket, &at.key),
            false if name == "deletevolume" => Target::Volume(&at.volume),
            false => Target::BucketMetadata(&at.volume, &at.bucket),
        };
        let action = is_named.then_some(name);
        self.check_need(right, target, action, rows)?;
        if is_on_key && !name.starts_with("get") {
            let root = namespace::bucket_root(&namespace::bucket(&rows, &at.volume, &at.bucket)?);
            mirror::check_writable(&rows, &root)?;
        }
        let Some(place) = Place::find(&rows, right, target, self)? else {
            return Ok("it needs no right".to_owned());
        };
        Ok(match (self.decide(right, action, &place)?, self.standing) {
            (_, Standing::Exempt) => "the user is an administrator, or ACLs are off".to_owned(),
            (Ground::Authority, Standing::Reader) => {
                "the user is a read-only administrator, or an owner".to_owned()
            }
            (Ground::Authority, _) => "the user owns the bucket or its volume".to_owned(),
            (Ground::Acl, _) if right == Right::Read && place.target.is_none() => {
                "the key does not exist, and the user may find that out".to_owned()
            }
            (Ground::Acl, _) => "a mode or an entry of an ACL grants it".to_owned(),
            (Ground::Policy, _) => self.granting_statement(right, action, place),
        })
    }

    fn granting_statement(&self, right: Right, action: Option<&str>, mut place: Place) -> String {
        let all = place.rules.policy.take().unwrap_or_default().statements;
        for statement in all.into_iter().filter(|it| !it.deny) {
            let origin = match is_attached_grant(&statement) {
                true => "",
                false => " of the bucket policy",
            };
            let reason = format!("statement {}{origin} allows it", statement.name);
            let statements = vec![statement];
            place.rules.policy = Some(Policy { statements });
            if self.by_policies(right, action, &place) == Ok(true) {
                return reason;
            }
        }
        "the policies let the user find out that the key does not exist, or allow it together"
            .to_owned()
    }

    /// Returns a rule that denies the caller a key, if policies deny it every use of that key and its listing.
    pub fn full_denial(&self, at: &KeyRef, rows: &dyn Rows) -> Result<Option<String>> {
        let mut denial = None;
        for right in [Right::List, Right::Delete, Right::Put, Right::Read] {
            let target = Target::Key(&at.volume, &at.bucket, &at.key);
            let place = Place::find(&rows, right, target, self)?;
            denial = place.and_then(|it| self.by_policies(right, None, &it).err());
            if denial.is_none() {
                break;
            }
        }
        Ok(denial)
    }

    /// Returns whether someone has let the caller into a bucket. It does not count that a bucket is open to all.
    pub fn is_guest_of(&self, rows: &dyn Rows, volume: &str, bucket: &str) -> Result<bool> {
        let target = Target::Key(volume, bucket, "");
        let place = match Place::find(&rows, Right::List, target, self) {
            Ok(Some(place)) => place,
            Err(fault) if !fault.is_refusal() => return Err(fault),
            _ => return Ok(false),
        };
        // A grant may cover only a prefix.
        let mut statements = place.rules.policy.iter().flat_map(|it| &it.statements);
        let is_named = statements.any(|it| {
            is_attached_grant(it) || (!it.deny && it.users.contains(&self.identity.user))
        });
        let prefixes = place.rules.prefixes.iter();
        let is_named = is_named || self.has_own_entry(prefixes.flat_map(|it| &it.acls));
        let stranger = Self {
            identity: Identity {
                user: "(any user)".to_owned(),
                address: self.identity.address,
                ..Identity::default()
            },
            attached: AttachedPolicies::default(),
            ..self.clone()
        };
        let may_list = |caller: &Self| caller.decide(Right::List, None, &place).is_ok();
        let has_entry = self.has_own_entry(place.target.iter().flat_map(|bucket| &bucket.acls));
        Ok(is_named || (may_list(self) && (has_entry || !may_list(&stranger))))
    }

    /// Returns whether an entry grants something to the caller's user or to one of its groups.
    fn has_own_entry<'a>(&self, entries: impl Iterator<Item = &'a AclEntry>) -> bool {
        let personal = entries.filter(|it| matches!(it.r#type(), AclType::User | AclType::Group));
        self.identity.granted_by(&Vec::from_iter(personal.cloned())) != 0
    }
}
