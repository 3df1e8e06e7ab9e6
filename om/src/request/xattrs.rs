//! Removes from a reply the values of the extended attributes that its caller may not read.
//!
//! The replies to changes show inodes too, and are stored for retries, so this step follows all verbs.

use ozone_proto::namespace::Inode;
use ozone_proto::om::OmResponse;
use ozone_proto::om::om_response::Body as Reply;

use crate::access::xattrs::{has_protected, withhold};
use crate::error::Result;
use crate::replica::Replica;
use crate::request::call::Call;

pub(super) async fn redact(
    call: &Call<'_>,
    response: &mut OmResponse,
    replica: &Replica,
) -> Result<()> {
    let (Some(principal), Some(reply)) = (&call.principal, &mut response.body) else {
        return Ok(());
    };
    // The mount of a host checks each user itself, and all of them share its cache. S3 and Hadoop show no attributes.
    let is_exempt = match call.request.context.as_ref().map(|it| it.interface()) {
        Some("mount") => !principal.is_confined || principal.is_from_host,
        interface => matches!(interface, Some("s3" | "hadoop")),
    };
    if is_exempt {
        return Ok(());
    }
    let mut protected = Vec::new();
    visit_inodes(reply, |inode| {
        if has_protected(inode) {
            protected.push(inode);
        }
    });
    if protected.is_empty() {
        return Ok(());
    }
    let (principal, copies) = (
        principal.clone(),
        Vec::from_iter(protected.iter().map(|it| Inode::clone(it))),
    );
    let verdicts = replica.read(move |store| {
        let rows = store.view();
        let each = copies.iter().map(|it| principal.may_read_xattrs(it, &rows));
        each.collect::<Result<Vec<_>>>()
    });
    for (inode, may_read) in protected.into_iter().zip(Box::pin(verdicts).await?) {
        if !may_read {
            withhold(inode);
        }
    }
    Ok(())
}

/// Passes each inode in `reply` to `visit`. ListChanges is left out, because it is reserved to the bucket's owner.
fn visit_inodes<'r>(reply: &'r mut Reply, mut visit: impl FnMut(&'r mut Inode)) {
    macro_rules! each {
        ($($inodes:expr),*) => {{ $(for inode in $inodes { visit(inode); })* }};
    }
    macro_rules! of_keys {
        ($keys:expr) => {
            each!($keys.iter_mut().flat_map(|key| &mut key.inode))
        };
    }
    match reply {
        Reply::Lookup(it) => each!(it.inode.iter_mut()),
        Reply::GetAttr(it) => each!(it.inode.iter_mut()),
        Reply::GetExtents(it) => each!(it.inode.iter_mut()),
        Reply::Open(it) => each!(it.inode.iter_mut()),
        Reply::DelegateRange(it) => each!(it.inode.iter_mut()),
        Reply::Publish(it) => each!(it.inode.iter_mut()),
        Reply::SetAttr(it) => each!(it.inode.iter_mut()),
        Reply::Commit(it) => each!(it.inode.iter_mut()),
        Reply::CopyRange(it) => each!(it.inode.iter_mut()),
        Reply::ReadDir(it) => each!(it.entries.iter_mut()),
        Reply::Create(it) => each!(it.inode.iter_mut().chain(&mut it.parent)),
        Reply::Link(it) => each!(it.inode.iter_mut().chain(&mut it.parent)),
        Reply::Unlink(it) => each!(it.parent.iter_mut()),
        Reply::Rename(it) => each!(it.from_parent.iter_mut().chain(&mut it.to_parent)),
        Reply::DelegateDirectory(it) => each!(
            it.directory.iter_mut(),
            it.page.iter_mut().flat_map(|page| &mut page.entries)
        ),
        Reply::Batch(it) => each!(
            it.outcomes.iter_mut().flat_map(|part| &mut part.inode),
            (it.created.iter_mut()).flat_map(|new| new.inode.iter_mut().chain(&mut new.parent))
        ),
        Reply::ReadKey(it) => {
            of_keys!(it.key_info);
            each!(it.map.iter_mut().flat_map(|map| &mut map.inode));
        }
        Reply::ListObjects(it) => of_keys!(it.objects),
        Reply::CreateKeyResponse(it) => of_keys!(it.key_info),
        Reply::LookupKeyResponse(it) => of_keys!(it.key_info),
        Reply::GetKeyInfoResponse(it) => of_keys!(it.key_info),
        Reply::DeleteKeyResponse(it) => of_keys!(it.key_info),
        Reply::ListKeysResponse(it) => of_keys!(it.key_info),
        _ => {}
    }
}
