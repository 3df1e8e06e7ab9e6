//! InfoVolume and ListVolume.

use ozone_proto::om::{
    InfoVolumeRequest, InfoVolumeResponse, ListVolumeRequest, ListVolumeResponse,
};

use crate::error::Result;
use crate::operation::{Access, Operation, ReadOperation, RowBound, Target, Visitor};
use crate::reads::listing;
use crate::rows::Rows;

impl Operation for InfoVolumeRequest {
    type Reply = InfoVolumeResponse;

    fn access(&self) -> Access<'_> {
        Access::Read
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Volume(&self.volume_name));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for InfoVolumeRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::info_volume(self, rows)
    }
}

impl Operation for ListVolumeRequest {
    type Reply = ListVolumeResponse;

    fn access(&self) -> Access<'_> {
        Access::List
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for ListVolumeRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::list_volumes(self, rows)
    }
}
