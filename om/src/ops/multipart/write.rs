//! Initiate, commit part, complete and abort: the writes of a multipart upload. [`multipart`] has their shared logic.

use ozone_proto::om::{
    MultipartCommitUploadPartRequest, MultipartCommitUploadPartResponse,
    MultipartInfoInitiateRequest, MultipartInfoInitiateResponse, MultipartUploadAbortRequest,
    MultipartUploadAbortResponse, MultipartUploadCompleteRequest, MultipartUploadCompleteResponse,
};

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::key::writers;
use crate::ops::multipart;
use crate::ops::operation::{
    ContentAccess, Facts, Inputs, Operation, Plan, Prepare, Rights, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::target::Target;

impl Operation for MultipartInfoInitiateRequest {
    type Reply = MultipartInfoInitiateResponse;
    const VERB: Verb = Verb::write(
        Access::Right(Right::Put),
        RowBound::PerItem(0),
        Space::Takes,
    );

    fn rights(&self) -> Rights<'_> {
        Rights {
            facts: Facts::BeginsUpload(&self.key_args),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.new_key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args)),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::NewKey(&mut self.key_args)
    }
}

impl WriteOperation for MultipartInfoInitiateRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        self.key_args.multipart_upload_id = Some(ctx.leader.rng.uuid().to_string());
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::initiate(self, ctx)
    }
}

impl Operation for MultipartCommitUploadPartRequest {
    type Reply = MultipartCommitUploadPartResponse;
    const VERB: Verb = Verb {
        facts: Facts::ContinuesUpload,
        ..Verb::write(
            Access::Right(Right::Put),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.key_args.session()));
        targets.add(Target::upload(&self.key_args));
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args)),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Part(&mut self.key_args)
    }
}

impl WriteOperation for MultipartCommitUploadPartRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::commit_part(self, ctx)
    }
}

impl Operation for MultipartUploadCompleteRequest {
    type Reply = MultipartUploadCompleteResponse;
    const VERB: Verb = Verb {
        facts: Facts::ContinuesUpload,
        ..Verb::write(
            Access::Right(Right::Put),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args) + self.parts_list.len()),
            content: ContentAccess::of_condition(&self.key_args),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Completion(&mut self.key_args)
    }
}

impl WriteOperation for MultipartUploadCompleteRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        writers::prepare(&mut self.key_args, ctx).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::complete(self, ctx)
    }
}

impl Operation for MultipartUploadAbortRequest {
    type Reply = MultipartUploadAbortResponse;
    const VERB: Verb = Verb {
        s3_action: Some("abortmultipartupload"),
        ..Verb::write(Access::Right(Right::Put), RowBound::Limited, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::upload(&self.key_args));
    }
}

impl WriteOperation for MultipartUploadAbortRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::abort(self, ctx)
    }
}
