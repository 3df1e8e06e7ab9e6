//! The calls for the drafts of an object store.

use ozone_proto::namespace::{
    AbandonDraftRequest, DeleteDraftRequest, Inode, InodeRef, KeptDraft, ListDraftsRequest,
    PublishRequest, RecoverDraftRequest,
};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use crate::namespace::{Namespace, call, complete_inode};
use crate::{ClientError, Result};

impl Namespace {
    /// Makes a draft the object of its key, and returns its inode.
    pub async fn publish(&self, request: PublishRequest) -> Result<Inode> {
        complete_inode(call!(self.om(), Publish, request)?.inode)
    }

    /// Tells the OM that the caller's session will not publish its changes of a draft.
    pub async fn abandon_draft(&self, file: InodeRef) -> Result<()> {
        let request = AbandonDraftRequest {
            r#ref: Some(file),
            keeps_name: true,
            ..Default::default()
        };
        call!(self.om(), AbandonDraft, request).map(drop)
    }

    /// Returns the caller's abandoned drafts in a bucket whose keys begin with `prefix`.
    pub async fn list_drafts(
        &self,
        volume: &str,
        bucket: &str,
        prefix: &str,
    ) -> Result<Vec<KeptDraft>> {
        let mut request = ListDraftsRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            ..Default::default()
        };
        let mut drafts = Vec::new();
        loop {
            let page = call!(self.om(), ListDrafts, request.clone())?;
            drafts.extend(page.drafts);
            if page.next.is_empty() {
                return Ok(drafts);
            }
            request.after = page.next;
        }
    }

    /// Publishes an abandoned draft as `to_key`. That key must be free, unless the draft still has it.
    pub async fn recover_draft(
        &self,
        (volume, bucket): (&str, &str),
        draft: &KeptDraft,
        to_key: &str,
    ) -> Result<()> {
        let request = RecoverDraftRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            key: draft.key.clone(),
            id: draft.id,
            to_key: to_key.to_owned(),
        };
        call!(self.om(), RecoverDraft, request).map(drop)
    }

    /// Deletes an abandoned draft. The object of its key stays.
    pub async fn delete_draft(
        &self,
        (volume, bucket): (&str, &str),
        draft: &KeptDraft,
    ) -> Result<()> {
        let request = DeleteDraftRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            key: draft.key.clone(),
            id: draft.id,
        };
        call!(self.om(), DeleteDraft, request).map(drop)
    }
}
