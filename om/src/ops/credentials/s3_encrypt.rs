//! EncryptS3Secrets: replaces the clear secrets of earlier layouts, unless they have changed meanwhile.

use ozone_om_schema::AccessId;
use ozone_proto::om::{EncryptS3SecretsRequest, EncryptS3SecretsResponse};
use ozone_security::digest;
use prost::Message;

use super::s3_secret::find;
use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, Plan, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::tables;

impl Operation for EncryptS3SecretsRequest {
    type Reply = EncryptS3SecretsResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::PerItem(0), Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.secrets.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for EncryptS3SecretsRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        for new in &self.secrets {
            let old = find(apply, &new.access_id)?;
            if old.is_some_and(|old| new.digest == digest(&old.encode_to_vec())) {
                apply.put(tables::S3_SECRET, &AccessId::new(&new.access_id), &new.row);
            }
        }
        Ok(EncryptS3SecretsResponse {})
    }
}
