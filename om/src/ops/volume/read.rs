//! InfoVolume and ListVolume.

use ozone_proto::om::{
    InfoVolumeRequest, InfoVolumeResponse, ListVolumeRequest, ListVolumeResponse, VolumeInfo,
};

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Targets, Verb};
use crate::ops::rights;
use crate::replica::Replica;
use crate::state::principal::Principal;
use crate::state::reads::listing;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for InfoVolumeRequest {
    type Reply = InfoVolumeResponse;
    const VERB: Verb = Verb::read(Access::Right(Right::Read), RowBound::Limited);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Volume(&self.volume_name));
    }
}

impl ReadOperation for InfoVolumeRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::info_volume(self, rows)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        complete_acls(&mut reply.volume_info, replica).await
    }
}

impl Operation for ListVolumeRequest {
    type Reply = ListVolumeResponse;
    const VERB: Verb = Verb::read(Access::Right(Right::List), RowBound::Limited);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl ReadOperation for ListVolumeRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::list_volumes(self, rows)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        complete_acls(&mut reply.volume_info, replica).await
    }
}

async fn complete_acls(
    volumes: impl IntoIterator<Item = &mut VolumeInfo>,
    replica: &Replica,
) -> Result<()> {
    for volume in volumes {
        rights::acl::complete_acls(&mut volume.volume_acls, replica).await?;
    }
    Ok(())
}
