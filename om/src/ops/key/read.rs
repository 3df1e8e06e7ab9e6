//! GetKeyInfo, LookupKey and ReadKey: the attributes and block locations of a key.

use ozone_proto::om::{
    GetKeyInfoRequest, GetKeyInfoResponse, KeyInfo, LookupKeyRequest, LookupKeyResponse,
    ReadKeyRequest, ReadKeyResponse,
};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::ops::operation::{
    ContentAccess, Operation, Plan, ReadOperation, Rights, RowBound, Targets, Verb,
};
use crate::replica::Replica;
use crate::state::principal::Principal;
use crate::state::reads::keys;
use crate::state::snapshots;
use crate::store::rows::Rows;

impl Operation for GetKeyInfoRequest {
    type Reply = GetKeyInfoResponse;
    const VERB: Verb = Verb {
        // It shows no more than an open does, and lets an operator try the certificate.
        needed_by: Mounts::All,
        is_cancellable: true,
        ..Verb::read(Access::ByMessage, RowBound::Few)
    };

    fn rights(&self) -> Rights<'_> {
        // Policies treat a status like a HEAD request.
        let is_root = self.key_args.key_name.is_empty();
        Rights {
            access: Access::Right(if self.status_only() {
                Right::Stat
            } else {
                Right::Read
            }),
            s3_action: self.status_only().then_some(if is_root {
                "listbucket"
            } else {
                "getobject"
            }),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        let has_no_blocks = self.status_only() || (self.for_stat() && self.key_args.head_op());
        Plan {
            content: Some(match has_no_blocks {
                true => ContentAccess::Sizes,
                false => ContentAccess::All,
            }),
            ..Self::VERB.plan()
        }
    }
}

impl ReadOperation for GetKeyInfoRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let key = if self.status_only() {
            keys::status(&self.key_args, rows)?
        } else {
            keys::info(&self.key_args, rows)?
        };
        Ok(GetKeyInfoResponse {
            key_info: Some(key),
            ..Default::default()
        })
    }

    fn read_snapshot(&mut self, bucket: (&str, &str), rows: &impl Rows) -> Result<Self::Reply> {
        let mut key = snapshots::reads::key(&mut self.key_args, bucket, rows)?;
        if self.status_only() {
            key.key_location_list.clear();
        }
        Ok(GetKeyInfoResponse {
            key_info: Some(key),
            ..Default::default()
        })
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        if self.key_args.head_op() || self.status_only() {
            return Ok(());
        }
        locate_blocks(reply.key_info.as_mut(), replica).await
    }
}

impl Operation for LookupKeyRequest {
    type Reply = LookupKeyResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        ..Verb::read(Access::Right(Right::Read), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.key(&self.key_args);
    }
}

impl ReadOperation for LookupKeyRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        Ok(LookupKeyResponse {
            key_info: Some(keys::info(&self.key_args, rows)?),
            ..Default::default()
        })
    }

    fn read_snapshot(&mut self, bucket: (&str, &str), rows: &impl Rows) -> Result<Self::Reply> {
        Ok(LookupKeyResponse {
            key_info: Some(snapshots::reads::key(&mut self.key_args, bucket, rows)?),
            ..Default::default()
        })
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        locate_blocks(reply.key_info.as_mut(), replica).await
    }
}

impl Operation for ReadKeyRequest {
    type Reply = ReadKeyResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        is_cancellable: true,
        ..Verb::read(Access::Right(Right::Read), RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.key(&self.key_args);
    }
}

impl ReadOperation for ReadKeyRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        keys::read(self, rows)
    }

    fn read_snapshot(&mut self, bucket: (&str, &str), rows: &impl Rows) -> Result<Self::Reply> {
        snapshots::reads::read(self, bucket, rows)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        principal: Option<&Principal>,
    ) -> Result<()> {
        if let Some(map) = &mut reply.map {
            map.locations = replica
                .blocks
                .locate(&map.extents, false, principal)
                .await?;
        }
        Ok(())
    }
}

async fn locate_blocks(key: Option<&mut KeyInfo>, replica: &Replica) -> Result<()> {
    let Some(key) = key else { return Ok(()) };
    for list in &mut key.key_location_list {
        replica.blocks.complete(&mut list.key_locations).await?;
    }
    Ok(())
}
