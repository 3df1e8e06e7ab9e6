//! The rights of a host that squashes root, in the requests that it makes for no single user.
//!
//! A mount reads and writes an open file once for all its users. The host can name any ordinary user anyway, so such a request
//! passes if it would for one of them.

use std::collections::BTreeSet;

use ozone_model::NativeAcl;
use ozone_model::native_acl::Identity;
use ozone_proto::namespace::AclType;
use ozone_security::identity::SUPERUSER;

use super::decision::Ground;
use super::place::Place;
use super::rights::Right;
use super::rules;
use crate::state::principal::Principal;

impl Principal {
    /// Returns the ground on which some user other than root has the right, if open files need that right.
    pub(super) fn ground_of_any_user(&self, right: Right, place: &Place) -> Option<Ground> {
        use Right::{Enter, List, Lock, Read, Stat, Write};
        if !self.is_for_any_user || !matches!(right, Stat | Enter | Read | List | Lock | Write) {
            return None;
        }
        let (users, member) = named_at(place);
        let mut candidate = self.clone();
        for (user, uid) in users {
            // A group can have fewer rights than other users.
            for groups in [&member, &Identity::default()] {
                candidate.identity = Identity {
                    user: user.clone(),
                    uid,
                    address: self.identity.address,
                    ..groups.clone()
                };
                if let Ok(ground) = candidate.decide(right, None, place) {
                    return Some(ground);
                }
            }
        }
        None
    }
}

/// Returns the users that the rules of `place` can tell apart, and a member of all its groups. Leaves out those of root.
fn named_at(place: &Place) -> (BTreeSet<(String, Option<u32>)>, Identity) {
    const STRANGER: &str = "(any user)";
    let statements = place.rules.policy.iter().flat_map(|it| &it.statements);
    let principals = statements.flat_map(|it| &it.users).map(String::as_str);
    // A resource can contain `${aws:username}`.
    let in_key = place.rules.policy.iter().flat_map(|_| place.key.split('/'));
    let names = principals
        .chain(in_key)
        .chain([STRANGER])
        .filter(|name| !name.is_empty());
    let mut users: BTreeSet<_> = names.map(|name| (name.to_owned(), None)).collect();
    let mut entries = rules::prefix_acl(&place.rules, &place.key).to_vec();
    let or_stranger = |name: &str| if name.is_empty() { STRANGER } else { name }.to_owned();
    for row in place.above.iter().chain(&place.target) {
        users.insert((or_stranger(&row.owner), Some(row.uid)));
        entries.extend(row.native_acl());
    }
    let mut member = Identity::default();
    for entry in entries {
        match entry.r#type() {
            AclType::User => {
                users.insert((or_stranger(&entry.name), entry.id));
            }
            AclType::Group if entry.id != Some(0) => {
                member.gids.extend(entry.id);
                member.groups.push(entry.name);
            }
            _ => {}
        }
    }
    users.retain(|(name, uid)| name != SUPERUSER && *uid != Some(0));
    (users, member)
}
