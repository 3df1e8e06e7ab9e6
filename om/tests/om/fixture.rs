//! A namespace that contains one object of every kind.

use ozone_om::ops;
use ozone_om::state::apply::CommandContext;
use ozone_om::store::layout_version::LayoutVersion;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;

use crate::objects::args;
use crate::support::{Om, extent, id, inline, unlink};

pub(crate) const MIB: u64 = 1 << 20;

pub(crate) struct Fixture {
    pub(crate) om: Om,
    pub(crate) dir: DirRef,
    pub(crate) session: u64,
    /// The first object id that the session has reserved.
    pub(crate) ids: u64,
    pub(crate) file: Inode,
    /// A file whose map is in `extentTable`.
    pub(crate) many: Inode,
    /// A file with an inline extent.
    pub(crate) small: Inode,
    pub(crate) inside: DirRef,
    /// The session that holds block 30.
    pub(crate) packing_session: u64,
    pub(crate) opened: u64,
    pub(crate) upload: String,
}

pub(crate) fn fixture(at: &std::path::Path) -> Fixture {
    let mut om = Om::open(at);
    let (dir, session) = om.bucket();
    let ids = om.reserve(session, 100);
    (1..=20).for_each(|local| om.block(session, local));
    let file = om.create(dir, "file", InodeKind::File);
    om.commit(&file, session, vec![extent(0, 100, 1, 0)]);
    let many = om.create(dir, "many", InodeKind::File);
    let pieces = (1..=20).map(|n| extent(n * 200, 100, n, 0)).collect();
    om.commit(&many, session, pieces);
    let small = om.create(dir, "small", InodeKind::File);
    om.commit(&small, session, vec![inline(0, b"inline bytes")]);
    let inside = om.create(dir, "dir", InodeKind::Directory);
    let inside = DirRef {
        parent_id: id(&inside),
        ..dir
    };
    let gone = id(&om.create(dir, "gone", InodeKind::File));
    let keep = OpenHolders {
        object_id: gone,
        sessions: vec![session],
    };
    om.call(unlink(dir, "gone", false, Some(keep)));
    let packing_session = match om.call(Body::OpenSession(Default::default())).body {
        Some(Reply::OpenSession(opened)) => opened.session,
        other => panic!("{other:?}"),
    };
    om.block(packing_session, 30);
    let create = CreateKeyRequest {
        key_args: args("a/opened"),
        ..Default::default()
    };
    let opened = match om.call(Body::CreateKeyRequest(create)).body {
        Some(Reply::CreateKeyResponse(opened)) => opened.id(),
        other => panic!("{other:?}"),
    };
    let key_args = KeyArgs {
        multipart_upload_id: Some("upload".into()),
        ..args("parts")
    };
    let begin = Body::InitiateMultiPartUploadRequest(MultipartInfoInitiateRequest { key_args });
    let upload = match om.call(begin).body {
        Some(Reply::InitiateMultiPartUploadResponse(begun)) => begun.multipart_upload_id,
        other => panic!("{other:?}"),
    };
    for number in 1..=2 {
        let part = part(&upload, number);
        assert_eq!(om.call(part).status(), Status::Ok);
    }
    let secret = SetS3SecretRequest {
        access_id: "user".into(),
        secret_key: "12345678".into(),
    };
    om.call(Body::SetS3SecretRequest(secret));
    assert_eq!(om.call(snapshot("first")).status(), Status::Ok);
    Fixture {
        om,
        dir,
        session,
        ids,
        file,
        many,
        small,
        inside,
        packing_session,
        opened,
        upload,
    }
}

pub(crate) fn part(upload: &str, number: u32) -> Body {
    let key_args = KeyArgs {
        multipart_upload_id: Some(upload.to_owned()),
        multipart_number: Some(number),
        data_size: Some(6 * MIB),
        extents: vec![extent(0, 6 * MIB, u64::from(number), 0)],
        ..args("parts")
    };
    Body::CommitMultiPartUploadRequest(MultipartCommitUploadPartRequest {
        key_args,
        client_id: 1,
    })
}

pub(crate) fn snapshot(name: &str) -> Body {
    Body::CreateSnapshotRequest(CreateSnapshotRequest {
        volume_name: Some("vol".into()),
        bucket_name: Some("bucket".into()),
        snapshot_name: Some(name.into()),
        snapshot_id: Some(ozone_proto::hdds::Uuid {
            most_sig_bits: 1,
            least_sig_bits: 2,
        }),
        ..Default::default()
    })
}

impl Fixture {
    /// Wraps the body in a request of the fixture's session.
    pub(crate) fn request(&self, body: Body) -> OmRequest {
        let context = CallContext {
            session: Some(self.session),
            ..Default::default()
        };
        OmRequest {
            client_id: "test".into(),
            context: Some(context),
            leader_context: Some(LeaderContext {
                time_ns: Some(1_000_000_000_000),
                ..Default::default()
            }),
            body: Some(body),
            ..Default::default()
        }
    }

    /// Applies a write to a temporary overlay, so the fixture does not change.
    pub(crate) fn try_change(&self, request: &OmRequest) -> ozone_om::Result<()> {
        let store = self.om.state.store()?;
        let mut rows = store.overlay();
        let command = CommandContext {
            layout: LayoutVersion::CURRENT,
            index: self.om.log.len() as u64 + 1,
            time_ns: request.leader_context.unwrap_or_default().time_ns(),
            session: request.context.as_ref().map_or(0, |c| c.session()),
            ..Default::default()
        };
        match &request.body {
            Some(Body::Batch(batch)) => {
                ops::inode::batch::apply(batch, &command, &mut rows).map(drop)
            }
            _ => command
                .apply(&mut rows, |apply| ops::apply(request, apply))
                .map(drop),
        }
    }
}
