//! RenamePrefix: renames a directory of an object-store bucket, that is all keys below it, in one command.

use std::collections::{BTreeMap, BTreeSet};

use ozone_model::prefixes::ancestors;
use ozone_om_schema::ObjectKey;
use ozone_proto::namespace::{
    DirRef, InodeRow, RenamePrefixRequest, RenamePrefixResponse, RenameRequest,
};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Mounts, NeedVisitor, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::draft;
use crate::ops::inode::commit::check_session;
use crate::ops::operation::{
    LeaseEffects, Operation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, bucket_layout, flat, prefixes};
use crate::state::target::Target;
use crate::store::Store;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of keys. All other changes wait for the command.
const MAX_KEYS: usize = 4096;
/// Maximum number of extents that the command reads. A versioned bucket copies the map of each key.
const MAX_ITEMS_READ: usize = 100_000;

impl Operation for RenamePrefixRequest {
    type Reply = RenamePrefixResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        effects: LeaseEffects::SYSTEM_CALL,
        ..Verb::write(Access::Right(Right::Move), RowBound::Limited, Space::Takes)
    };

    /// Those of the directory's marker. `apply` checks each key.
    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.session));
        rename_of(self, b"").targets(targets);
    }
}

impl WriteOperation for RenamePrefixRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = namespace::dir_of(self.root.as_ref())?;
        check_session(ctx, self.session)?;
        prefixes::check_known_parent(ctx, root, self.from.as_bytes(), self.known_from_dir)?;
        prefixes::check_known_parent(ctx, root, self.to.as_bytes(), self.known_to_dir)?;
        check_target(self, root, ctx)?;
        if self.session != 0 {
            prefixes::parent(ctx, root, self.to.as_bytes())?;
        }
        let keys = names_below(ctx, root, &self.from, MAX_KEYS + 1)?;
        if let Some(principal) = &ctx.command.principal {
            // While the markers are still above their keys.
            for key in &keys {
                principal.check_need(
                    Right::Move,
                    Target::EntryInBucket(Some(root), &key.clone().into()),
                    None,
                    ctx,
                )?;
            }
        }
        let mut times = BTreeMap::new();
        for key in &keys {
            if keys.len() > MAX_KEYS || ctx.command.items_read.get() > MAX_ITEMS_READ {
                let message = format!(
                    "{} has over {MAX_KEYS} keys or {MAX_ITEMS_READ} extents: move its entries one by one",
                    self.from
                );
                return Err(OmError::refused(Status::CrossDevice, message));
            }
            add_times(ctx, root, (key, self.from.len()), &mut times)?;
            let rename = rename_of(self, &key[self.from.len()..]);
            if let Some(principal) = &ctx.command.principal {
                let needs = |visit: NeedVisitor<'_>| {
                    let access = rename.rights().access;
                    rename.targets(&mut Targets::with_rights(access, &mut |right, target| {
                        if right != Right::Move {
                            visit(right, target);
                        }
                    }))
                };
                principal.check(needs, None, ctx)?;
            }
            draft::names::move_key(&rename, root, ctx)?;
        }
        if !keys.is_empty() {
            prefixes::keep_parent(ctx, root, self.from.as_bytes(), self.session)?;
        }
        for (rest, mtime_ns) in times {
            prefixes::index::set_mtime(ctx, root, &[self.to.as_bytes(), rest].concat(), mtime_ns)?;
        }
        Ok(RenamePrefixResponse {
            keys: keys.len() as u64,
        })
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        let (Some(_), Some(root)) = (reply, self.root) else {
            return Ok(());
        };
        let to = self.to.clone();
        let moved = move |rows: &Store| keys_below(rows, &root, &to, 2 * MAX_KEYS);
        for (key, row) in leader.read(moved).await? {
            leader
                .open_files
                .record_rename(row.object_id, root, key.name());
        }
        Ok(())
    }
}

/// Adds the modification times of the moved directories above `key`, by their prefixes without the first `skipped` bytes.
fn add_times<'k>(
    apply: &Apply<'_>,
    root: &DirRef,
    (key, skipped): (&'k [u8], usize),
    times: &mut BTreeMap<&'k [u8], u64>,
) -> Result<()> {
    for (depth, (prefix, id)) in ancestors(root.bucket_id, key).enumerate() {
        if let Some(rest) = prefix.get(skipped..).filter(|it| !times.contains_key(it))
            && let Some(mtime_ns) = prefixes::index::mtime(apply, root, id)?
        {
            // The new id takes a hash for each level.
            apply.command.count_items_read(depth);
            times.insert(rest, mtime_ns);
        }
    }
    Ok(())
}

/// Returns the rename of the key that has `rest` after the prefix. Only a marker can replace a key.
fn rename_of(request: &RenamePrefixRequest, rest: &[u8]) -> RenameRequest {
    RenameRequest {
        from_dir: request.root,
        from_name: [request.from.as_bytes(), rest].concat().into(),
        to_dir: request.root,
        to_name: [request.to.as_bytes(), rest].concat().into(),
        no_replace: request.no_replace || !rest.is_empty(),
        ..Default::default()
    }
}

fn keys_below(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &str,
    limit: usize,
) -> Result<Vec<(ObjectKey, InodeRow)>> {
    let keys = flat::bucket_key(rows, root)?.objects(prefix.as_bytes());
    tables::KEY.scan(rows, &keys, limit)
}

/// Returns up to `limit` keys, and as many drafts and emptied directories.
fn names_below(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &str,
    limit: usize,
) -> Result<BTreeSet<Vec<u8>>> {
    let keys = keys_below(rows, root, prefix, limit)?
        .into_iter()
        .map(|(key, _)| key.name().to_vec());
    let drafts =
        tables::DRAFT.scan_keys(rows, &prefixes::drafts_in(root, prefix.as_bytes()), limit)?;
    Ok(keys.chain(drafts.into_iter().map(|key| key.name)).collect())
}

/// Applies the rules of rename(2): the target is absent or an empty directory, and is not inside the source.
fn check_target(request: &RenamePrefixRequest, root: &DirRef, rows: &impl Rows) -> Result<()> {
    let RenamePrefixRequest { from, to, .. } = request;
    let is_valid = root.is_object_store() && from.ends_with('/');
    let Some(name) = to.strip_suffix('/').filter(|_| is_valid) else {
        return Err(refuse::invalid(
            "a prefix must end with a slash, and be in an object-store bucket",
        ));
    };
    for prefix in [from, to] {
        bucket_layout::of(root).check_new_name(root, prefix.as_bytes())?;
    }
    let found = names_below(rows, root, to, 2)?;
    let (status, reason) = if to.starts_with(from.as_str()) {
        (Status::InvalidLoop, "is inside the source")
    } else if request.no_replace && !found.is_empty() {
        return Err(refuse::exists(name.as_bytes()));
    } else if found.iter().any(|key| key != to.as_bytes())
        || (rows.layout().has(Feature::EscapedNames)
            && prefixes::marker_content(rows, root, to.as_bytes())?.is_some())
    {
        (Status::DirectoryNotEmpty, "is not empty")
    } else if found.is_empty() && namespace::entry(rows, root, name.as_bytes())?.is_some() {
        (Status::NotADirectory, "is a file")
    } else {
        return Ok(());
    };
    Err(OmError::refused(status, format!("{name} {reason}")))
}
