//! GetAcl, AddAcl, RemoveAcl and SetAcl: the native ACLs of volumes, buckets, keys and prefixes.

use ozone_model::NativeAcl;
use ozone_model::native_acl::{ALL, AclEdit, READ, WRITE};
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{AclEntry, AclType, BucketRow, InodeRef, InodeRow, PrefixAcl};
use ozone_proto::om::ozone_obj::ObjectType;
use ozone_proto::om::{
    AddAclRequest, AddAclResponse, GetAclRequest, GetAclResponse, OzoneAclInfo, OzoneObj,
    RemoveAclRequest, RemoveAclResponse, SetAclRequest, SetAclResponse,
};

use crate::access::controls::Controls;
use crate::access::rights::{Access, Right};
use crate::access::{new_objects, rules};
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    Inputs, LeaseEffects, Operation, Plan, ReadOperation, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::ops::rights::check_access::revoke_guards;
use crate::replica::Replica;
use crate::state::apply::Apply;
use crate::state::content::fencing;
use crate::state::journal;
use crate::state::namespace::{self, Slot, StoredInode, key_path};
use crate::state::principal::Principal;
use crate::state::reads::key_info::{self, FROM_MODE};
use crate::state::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Returns the volume, the bucket and the key of the object.
fn names(object: &OzoneObj) -> [&str; 3] {
    let mut parts = object
        .path
        .strip_prefix('/')
        .unwrap_or(&object.path)
        .splitn(3, '/');
    [(); 3].map(|()| parts.next().unwrap_or_default())
}

fn target(object: &OzoneObj) -> Target<'_> {
    let [volume, bucket, key] = names(object);
    match object.res_type() {
        ObjectType::Volume => Target::Volume(volume),
        ObjectType::Bucket | ObjectType::Prefix => Target::Bucket(volume, bucket),
        ObjectType::Key => Target::Key(volume, bucket, key),
    }
}

/// Returns the inode with its owner's name. With `follow`, a bucket link stands for its source.
fn find(rows: &impl Rows, object: &OzoneObj, follow: bool) -> Result<(StoredInode, String)> {
    let [volume, bucket, key] = names(object);
    if object.res_type() == ObjectType::Volume {
        let row = namespace::volume(rows, volume)?;
        let owner = row.owner.clone();
        return Ok((namespace::volume_inode(row), owner));
    }
    let is_bucket = object.res_type() == ObjectType::Bucket;
    let row = match follow || !is_bucket {
        true => namespace::bucket(rows, volume, bucket)?,
        false => namespace::bucket_entry(rows, volume, bucket)?,
    };
    if is_bucket {
        let owner = row.owner.clone();
        return Ok((namespace::bucket_inode(row), owner));
    }
    let found = key_path::resolve(rows, &namespace::bucket_root(&row), key)?;
    let (_, _, found) = found.ok_or_else(|| key_path::not_found(key))?;
    let owner = found.row.owner.clone();
    Ok((found, owner))
}

/// Returns the bucket whose settings limit the ACL of the object.
fn bucket_of(rows: &impl Rows, object: &OzoneObj) -> Result<Option<BucketRow>> {
    let [volume, bucket, _] = names(object);
    let has_one = object.res_type() != ObjectType::Volume;
    has_one
        .then(|| namespace::bucket(rows, volume, bucket))
        .transpose()
}

fn prefix_of(object: &OzoneObj) -> Result<&str> {
    match names(object)[2] {
        prefix if prefix.ends_with('/') && !prefix.starts_with('/') && !prefix.contains("//") => {
            Ok(prefix)
        }
        prefix => Err(refuse::invalid(format!(
            "Missing trailing slash '/' in prefix name, or an empty component: {prefix:?}"
        ))),
    }
}

impl Operation for GetAclRequest {
    type Reply = GetAclResponse;
    const VERB: Verb = Verb::read(Access::Right(Right::ReadAcl), RowBound::Few);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(target(&self.obj));
        let [volume, bucket, prefix] = names(&self.obj);
        match self.obj.res_type() {
            // The empty key is the bucket that a link leads to.
            ObjectType::Prefix if !prefix.is_empty() => {
                targets.need(Right::ReadAcl, Target::Key(volume, bucket, ""))
            }
            _ => targets.need(Right::ReadAcl, target(&self.obj)),
        }
    }
}

impl ReadOperation for GetAclRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        if self.obj.res_type() == ObjectType::Prefix {
            let ([volume, bucket, _], prefix) = (names(&self.obj), prefix_of(&self.obj)?);
            let rules = rules::of(rows, &namespace::bucket(rows, volume, bucket)?)?;
            let own = rules.prefixes.into_iter().filter(|it| it.prefix == prefix);
            let acls = own.flat_map(|it| it.acls).map(OzoneAclInfo::from).collect();
            return Ok(GetAclResponse { acls, owner: None });
        }
        let (found, owner) = find(rows, &self.obj, false)?;
        let is_link = self.obj.res_type() == ObjectType::Bucket && !namespace::is_dir(&found.row);
        if !is_link
            && let Some(bucket) = bucket_of(rows, &self.obj)?
            && Controls::of(&bucket).disables_acls()
        {
            return Ok(GetAclResponse {
                acls: vec![AclEntry::new(AclType::User, &bucket.owner, ALL).into()],
                owner: Some(bucket.owner),
            });
        }
        Ok(GetAclResponse {
            acls: match is_link {
                true => link_acl(found.row, &owner),
                false => key_info::acls(found.row, &owner),
            },
            owner: Some(owner),
        })
    }

    fn read_snapshot(
        &mut self,
        (volume, bucket): (&str, &str),
        rows: &impl Rows,
    ) -> Result<Self::Reply> {
        let (_, key) = snapshots::reads::split(names(&self.obj)[2]).unwrap_or_default();
        self.obj.path = format!("/{volume}/{bucket}/{key}");
        self.read(rows)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        complete_acls(&mut reply.acls, replica).await
    }
}

/// Every user may follow a bucket link: the ACL of its source decides. Ozone shows that as a first entry.
fn link_acl(link: InodeRow, owner: &str) -> Vec<OzoneAclInfo> {
    let everyone = AclEntry::new(AclType::World, "", READ | WRITE).into();
    let own = key_info::acls(
        InodeRow {
            mode: 0o640,
            ..link
        },
        owner,
    );
    std::iter::once(everyone).chain(own).collect()
}

/// Returns whether the ACL has changed.
fn edit(apply: &mut Apply<'_>, object: &OzoneObj, edit: AclEdit<'_>) -> Result<bool> {
    if object.res_type() == ObjectType::Prefix {
        return edit_prefix(apply, object, edit);
    }
    let (StoredInode { slot, mut row }, _) = find(apply, object, true)?;
    if let Some(bucket) = bucket_of(apply, object)? {
        Controls::of(&bucket).check_edit(edit, &row.acls)?;
    }
    let changed = row.edit_native_acl(edit);
    if !namespace::is_dir(&row) && row.acls.iter().any(|entry| entry.is_default) {
        return Err(refuse::invalid(
            "a key cannot have DEFAULT entries: set them on its directory, prefix or bucket",
        ));
    }
    new_objects::check_count(row.acls.len().max(row.native_acl().len()))?;
    if changed {
        let [volume, bucket, key] = names(object);
        // A hard link has further names.
        let named = match slot {
            Slot::Inode(_) => {
                key_path::resolve(apply, &namespace::root_of(apply, volume, bucket)?, key)?
            }
            _ => None,
        };
        let reference = named.map(|(dir, name, _)| InodeRef::of(dir, &name, &row));
        let at = (&slot, reference.as_ref());
        journal::record_at(apply, JournalOperation::Rights, at, &row)?;
        store(apply, &slot, row)?;
    }
    Ok(changed)
}

fn store(apply: &mut Apply<'_>, slot: &Slot, mut row: InodeRow) -> Result<()> {
    fencing::check_and_stamp(&mut row.attribute_stamp, None, apply.command)?;
    namespace::implied::make_explicit(&mut row);
    row.ctime_ns = apply.time_ns;
    namespace::drafts::store_attributes(apply, slot, &row)
}

fn edit_prefix(apply: &mut Apply<'_>, object: &OzoneObj, edit: AclEdit<'_>) -> Result<bool> {
    let ([volume, bucket, _], prefix) = (names(object), prefix_of(object)?.to_owned());
    let bucket = namespace::bucket(apply, volume, bucket)?;
    let mut rules = rules::of(apply, &bucket)?;
    let known = rules.prefixes.iter().position(|it| it.prefix == prefix);
    let old = known
        .map(|at| rules.prefixes.remove(at).acls)
        .unwrap_or_default();
    Controls::of(&bucket).check_edit(edit, &old)?;
    let mut acls = old.clone();
    edit.apply(&mut acls);
    new_objects::check_count(acls.len())?;
    let changed = acls != old;
    if changed {
        // A prefix need not be a path, and its ACL is one of the bucket's rules.
        journal::record_bucket_rights(apply, &bucket)?;
    }
    rules.prefixes.push(PrefixAcl { prefix, acls });
    rules::store(apply, bucket, rules)?;
    Ok(changed)
}

/// Implements a request that changes an ACL. `$entries` and `$entries_mut` turn its field `acl` into a slice.
macro_rules! acl_change {
    ($request:ident -> $response:ident, $entries:expr, $entries_mut:expr, $edit:expr) => {
        impl Operation for $request {
            type Reply = $response;
            // Access must be revocable on a full disk.
            const VERB: Verb =
                Verb::write(Access::Right(Right::WriteAcl), RowBound::Few, Space::Frees);

            fn targets(&self, targets: &mut Targets<'_>) {
                targets.add(target(&self.obj));
            }

            fn plan(&self) -> Plan {
                Plan {
                    effects: LeaseEffects {
                        acl: true,
                        beyond_buckets: self.obj.res_type() != ObjectType::Key,
                        ..LeaseEffects::METADATA
                    },
                    ..Self::VERB.plan()
                }
            }

            fn inputs(&mut self) -> Inputs<'_> {
                Inputs::Acls($entries_mut(&mut self.acl))
            }
        }

        impl WriteOperation for $request {
            fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
                let to_edit: fn(&[AclEntry]) -> AclEdit<'_> = $edit;
                let entries = new_objects::entries($entries(&self.acl));
                let response = edit(apply, &self.obj, to_edit(&entries))?;
                Ok($response { response })
            }

            async fn finish(
                &self,
                reply: Option<&Self::Reply>,
                _client: &[u8],
                leader: &Leader,
            ) -> Result<()> {
                if reply.is_some() && self.obj.res_type() == ObjectType::Prefix {
                    revoke_guards(leader).await;
                }
                Ok(())
            }
        }
    };
}

acl_change!(AddAclRequest -> AddAclResponse, std::slice::from_ref, std::slice::from_mut, |one| AclEdit::Add(&one[0]));
acl_change!(RemoveAclRequest -> RemoveAclResponse, std::slice::from_ref, std::slice::from_mut, |one| AclEdit::Remove(&one[0]));
acl_change!(SetAclRequest -> SetAclResponse, Vec::as_slice, Vec::as_mut_slice, |all| AclEdit::Set(all));

/// Names all entries. While ACLs are not enforced, modes are open to others by default, which Ozone does not show.
pub(crate) async fn complete_acls(acls: &mut Vec<OzoneAclInfo>, replica: &Replica) -> Result<()> {
    let is_from_mode = |entry: &OzoneAclInfo| {
        entry.r#type == i32::from(AclType::World) && entry.id == Some(FROM_MODE)
    };
    acls.retain(|entry| replica.enforces_acls() || !is_from_mode(entry));
    replica.host.users.add_names(acls).await
}
