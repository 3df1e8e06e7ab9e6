//! Assigns `/` of a new cluster to the user of the OM process, an administrator. That user can then mount the cluster
//! and create the first volume.

use ozone_common::caller::Caller;
use ozone_om_schema::RootKey;
use ozone_proto::namespace::{DirRef, InodeRef, SetAttrRequest};
use ozone_proto::om::om_request::Body;

use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::namespace::ROOT_ID;
use crate::tables;

/// Makes the user of this process the owner of `/`, unless `/` was ever modified.
pub(crate) async fn assign_root_owner(runner: &Runner) -> Result<()> {
    let process_user = Caller::of_process();
    // Root is the default owner.
    if process_user.is_root() {
        return Ok(());
    }
    let changed = runner
        .leader
        .read(|store| tables::ROOT.get(store, &RootKey));
    if changed.await?.is_some() {
        return Ok(());
    }
    let request = SetAttrRequest {
        r#ref: Some(InodeRef {
            dir: Some(DirRef::default()),
            object_id: ROOT_ID,
            ..Default::default()
        }),
        uid: Some(process_user.uid),
        gid: Some(process_user.gid),
        owner_name: process_user.user,
        ..Default::default()
    };
    runner
        .propose_checked(Body::SetAttr(request))
        .await
        .map(drop)
}
