//! Tells a mount where the modes do not suffice (docs/design/caching.md). Guards decide nothing: they select the calls about which
//! the mount asks, and must cover each one that [`super::decision`] refuses although the modes allow it.

use std::collections::BTreeSet;

use ozone_model::hadoop::trash::TRASH;
use ozone_proto::namespace::{DirRef, Guard, GuardedCall, Guards};

use super::controls::Controls;
use super::policy;
use crate::error::{Result, refuse};
use crate::state::namespace;
use crate::state::principal::Principal;

use crate::store::rows::Rows;

impl Principal {
    /// Returns the caller's guards in the bucket of `dir`.
    pub fn guards(&self, rows: &impl Rows, dir: &DirRef) -> Result<Guards> {
        use GuardedCall::{Delete, List, Move, Read, SetMode, Write};
        let bucket = namespace::bucket_by_id(rows, dir.volume(), dir.bucket())?
            .ok_or_else(|| refuse::no_directory(dir.bucket_id))?;
        let stored = self.policy_in(rows, &bucket)?;
        let for_guests: &[GuardedCall] = match () {
            () if Controls::of(&bucket).overrides_modes() => &[Read, List, Write, Delete, Move],

            () if bucket.has_rules || stored.is_some() => &[Move],
            () => &[],
        };
        let mut found: BTreeSet<_> = for_guests.iter().map(|call| (*call, "", true)).collect();
        let stored = stored.unwrap_or_default();
        let actions = [
            (Read, "getobject"),
            (List, "listbucket"),
            (Write, "putobject"),
            (Delete, "deleteobject"),
            (SetMode, "putobjectacl"),
            (SetMode, "putbucketacl"),
        ];
        for statement in policy::possible_denials(&stored, &self.question("", "")) {
            found.insert((Move, "", false));
            for (call, action) in actions {
                for prefix in policy::denied_prefixes(statement, action, &self.identity) {
                    // A `Deny` follows a key into the trash. A certificate for a subtree reveals no names beside it.
                    let prefix = if self.is_confined { "" } else { prefix };
                    found.extend([(call, prefix, false), (call, TRASH, false)]);
                }
            }
        }
        let guards = found.into_iter().map(|(call, prefix, spares_owner)| Guard {
            call: call.into(),
            prefix: prefix.to_owned(),
            spares_owner,
        });
        Ok(Guards {
            guards: guards.collect(),
        })
    }
}
