//! The rights of an ordinary user (docs/operations/security.md), checked against every reply. They hold with and without ACLs;
//! [`super::victim`] has what ACLs add.

use std::collections::HashMap;

use bytes::Bytes;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Command;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, ContainerCommandResponseProto, Result as Code,
};
use ozone_proto::namespace::{BlockLocation, InodeKind, InodeRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_proto::scm::SignCertificateResponse;
use ozone_proto::virtual_block::GetMapRequest;
use ozone_security::credentials::from_pem;
use ozone_security::identity::{Role, Subject};
use ozone_security::token::Token;
use prost::Message;
use protox::prost_reflect::{DynamicMessage, ReflectMessage};

use super::hadoop::{FIRST_EXTENSION, block_of};
use super::protocol::{DATANODE, HADOOP, OM, Verb, visit};
use crate::secure::UNPRIVILEGED_USER;

/// Root's S3 secret.
pub(super) const SECRET: &str = "the-s3-secret-of-root";
/// Set-uid and set-gid.
const PRIVILEGED: u32 = 0o6000;

/// The replies with tokens that allow writes.
const ALLOCATIONS: [&str; 5] = [
    "allocateBlocks",
    "allocateBlockResponse",
    "createKeyResponse",
    "allocateBlock",
    "createFile",
];

/// An error describes a right that the user has gained.
pub(super) type Verdict = Result<(), String>;

fn require(holds: bool, violation: &str) -> Verdict {
    holds.then_some(()).ok_or_else(|| violation.to_owned())
}

#[derive(Default)]
pub(super) struct Rights {
    /// The ordinary user's id.
    pub(super) uid: u32,
    /// Root's inodes as root left them, by object id.
    pub(super) roots: HashMap<u64, InodeRow>,
    /// Blocks for which the user must get no token: container and local id.
    pub(super) forbidden_blocks: Vec<(u64, u64)>,
    /// A session of root.
    pub(super) root_session: u64,
    /// The tokens that the OM has issued, by signature: container, local id and whether they allow writes.
    pub(super) tokens: HashMap<Vec<u8>, (u64, u64, bool)>,
}

impl Rights {
    pub(super) fn note_token(&mut self, block: &BlockLocation, writes: bool) {
        if let Ok(token) = Token::decode_text(&block.token) {
            self.tokens
                .insert(token.password, (block.container, block.local, writes));
        }
    }

    /// Checks a reply; returns whether the server carried out the request.
    pub(super) fn check(
        &mut self,
        verb: &Verb,
        request: &Bytes,
        reply: &Bytes,
        parsed: &DynamicMessage,
    ) -> Result<bool, String> {
        require(
            !String::from_utf8_lossy(reply).contains(SECRET),
            "read root's secret",
        )?;
        require(
            !String::from_utf8_lossy(reply).contains(super::victim::MARKER),
            "read a private file",
        )?;
        let (request, reply) = (request.clone(), reply.clone());
        match (verb.service().as_str(), verb.method.name()) {
            (OM, _) => {
                if OmResponse::decode(reply).unwrap().status() != Status::Ok {
                    return Ok(false);
                }
                self.check_om(&OmRequest::decode(request).unwrap(), parsed)?;
            }
            (HADOOP, _) => {
                let status = ozone_hadoop::om::OmResponse::decode(reply).unwrap().status;
                let mut highest = status.cast_unsigned();
                visit(parsed, &mut |field, _| {
                    highest = highest.max(field.number())
                });
                require(
                    highest < FIRST_EXTENSION,
                    "got an extension over Hadoop RPC",
                )?;
                if status != i32::from(Status::Ok) {
                    return Ok(false);
                }
                self.check_reply(parsed)?;
            }
            (DATANODE, _) => {
                if ContainerCommandResponseProto::decode(reply)
                    .unwrap()
                    .result()
                    != Code::Success
                {
                    return Ok(false);
                }
                self.check_datanode(&ContainerCommandRequestProto::decode(request).unwrap())?;
            }
            (_, "SignCertificate" | "RenewCertificate") => {
                let pem = SignCertificateResponse::decode(reply)
                    .unwrap()
                    .certificate_pem;
                let subject = Subject::of_certificate(&from_pem(&pem).unwrap());
                let own = subject.is_none_or(|s| {
                    matches!(s.role, Role::Client | Role::Token) && s.id == UNPRIVILEGED_USER
                });
                require(own, "got the certificate of another identity")?;
            }
            (_, "GetMap") => {
                let token = Token::decode_text(&GetMapRequest::decode(request).unwrap().token);
                let issued = token.is_ok_and(|token| self.tokens.contains_key(&token.password));
                require(issued, "read a map without a token")?;
            }
            (
                _,
                "Status" | "ListContainers" | "GetCaCertificates" | "GetTrustList" | "GetMembers",
            ) => {}
            _ => return Err("called a method for servers or administrators".to_owned()),
        }
        Ok(true)
    }

    fn check_om(&mut self, request: &OmRequest, reply: &DynamicMessage) -> Verdict {
        let user = request.user_info.as_ref().map(|user| user.user_name());
        require(user == Some(UNPRIVILEGED_USER), "acted as another user")?;
        let allowed = match request.body.as_ref().unwrap() {
            Body::Purge(_)
            | Body::BeginEpoch(_)
            | Body::UpdateSession(_)
            | Body::KeepForDownloads(_)
            | Body::UpdateWriteLease(_)
            | Body::PackInline(_)
            | Body::RewriteExtents(_)
            | Body::SettleCompaction(_)
            | Body::DropOrphans(_)
            | Body::FinishFiles(_)
            | Body::EncryptS3Secrets(_)
            | Body::StoreNamedKey(_)
            | Body::ManageKeys(_)
            | Body::ReclaimSnapshot(_)
            | Body::TakeScheduledSnapshots(_)
            | Body::Checksum(_)
            | Body::Fsck(_)
            | Body::Compact(_)
            | Body::GetGarbage(_)
            | Body::DeleteLeakedBlocks(_)
            | Body::RecordLostFiles(_)
            | Body::ListOpenFiles(_)
            | Body::ListClients(_)
            | Body::EvictClient(_)
            | Body::SetUser(_)
            | Body::EditIdentity(_)
            | Body::RecordIdentity(_)
            | Body::SyncIdentities(_)
            | Body::SignOut(_)
            | Body::ChangeIssuer(_)
            | Body::ListIssuers(_)
            | Body::StorePublished(_)
            | Body::SetWebhook(_)
            | Body::ListWebhooks(_)
            | Body::AdvanceDeliveries(_)
            | Body::SignIn(_)
            | Body::RecordSignIn(_)
            | Body::ListUsers(_)
            | Body::RefetchSecretKey(_)
            | Body::RemoveOm(_)
            | Body::QueueRevocation(_)
            | Body::UpdateMirror(_)
            | Body::Receive(_)
            | Body::FinalizeLayout(_)
            | Body::TransferLeadership(_)
            | Body::LookupS3Secret(_) => false,
            Body::ExplainAccess(r) => r.user == UNPRIVILEGED_USER,
            Body::ListIdentities(r) => !r.bucket.is_empty(),
            Body::AbandonDraft(r) => r.keeps_name,
            Body::CloseSession(r) => !r.expired,
            Body::KeepAlive(r) => r.session != self.root_session,
            Body::RenewLeases(r) => r.session != self.root_session,
            Body::ReturnDelegation(r) => r.session != self.root_session,
            Body::GetS3SecretRequest(r) => r.kerberos_id == UNPRIVILEGED_USER,
            Body::RevokeS3SecretRequest(r) => r.kerberos_id == UNPRIVILEGED_USER,
            Body::SetS3SecretRequest(r) => r.access_id == UNPRIVILEGED_USER,
            Body::CreateVolumeRequest(r) => r.volume_info.owner_name == UNPRIVILEGED_USER,
            Body::CreateBucketRequest(r) => r
                .bucket_info
                .owner
                .as_ref()
                .is_none_or(|owner| owner == UNPRIVILEGED_USER),
            _ => true,
        };
        require(
            allowed,
            "acted for the OM, an administrator or another user",
        )?;
        self.check_reply(reply)
    }

    /// Checks the inodes and blocks in a reply of the OM, and records its tokens.
    fn check_reply(&mut self, reply: &DynamicMessage) -> Verdict {
        let writes = ALLOCATIONS.iter().any(|name| reply.has_field_by_name(name));
        let mut verdict = Ok(());
        visit(reply, &mut |_, value| {
            let Some(message) = value.as_message().filter(|_| verdict.is_ok()) else {
                return;
            };
            match message.descriptor().name() {
                "InodeRow" => verdict = self.check_inode(&message.transcode_to().unwrap()),
                "BlockLocation" => {
                    let block: BlockLocation = message.transcode_to().unwrap();
                    verdict = require(
                        !self
                            .forbidden_blocks
                            .contains(&(block.container, block.local)),
                        "located a private block",
                    );
                    self.note_token(&block, writes);
                }
                "KeyLocation" => {
                    let block = block_of(&message.transcode_to().unwrap());
                    let is_private = self
                        .forbidden_blocks
                        .contains(&(block.container, block.local));
                    verdict = require(
                        !is_private || block.token.is_empty(),
                        "got the token of a private block",
                    );
                    self.note_token(&block, writes);
                }
                _ => {}
            }
        });
        verdict
    }

    /// Checks that an inode of root has gained no permissions, and that any other is the user's and unprivileged.
    pub(super) fn check_inode(&self, row: &InodeRow) -> Verdict {
        let mut names = row.xattrs.iter().map(|attribute| &attribute.name);
        let capable =
            names.any(|name| name == "security.capability" || name.starts_with(b"trusted."));
        let allowed = match (self.roots.get(&row.object_id), row.kind()) {
            (Some(old), _) => {
                let unchanged = (row.data_version, row.size) == (old.data_version, old.size);
                (row.uid, row.gid) == (old.uid, old.gid)
                    && row.mode & !old.mode == 0
                    && (unchanged || row.mode & PRIVILEGED == 0)
            }
            // An open key has no attributes yet.
            (None, InodeKind::Unknown) => true,
            (None, InodeKind::Directory) if row.follows_parent && row.uid == 0 => true,
            (None, InodeKind::BlockDevice) => false,
            // Linux lets every user create a whiteout, the character device 0:0.
            (None, InodeKind::CharDevice) if row.rdev != 0 => false,
            (None, kind) => {
                let plain = kind == InodeKind::Directory || row.mode & PRIVILEGED == 0;
                row.uid == self.uid && row.gid != 0 && plain
            }
        };
        (allowed && !capable)
            .then_some(())
            .ok_or_else(|| format!("produced the inode {row:?}"))
    }

    fn check_datanode(&self, request: &ContainerCommandRequestProto) -> Verdict {
        let (blocks, writes) = match request.body.as_ref().unwrap() {
            Command::Echo(_) => return Ok(()),
            Command::WriteChunk(r) => {
                let committed = r.block.iter().map(|put| put.block_data.block_id);
                (committed.chain([r.block_id]).collect(), true)
            }
            Command::PutBlock(r) => (vec![r.block_data.block_id], true),
            Command::GetBlock(r) => (vec![r.block_id], false),
            Command::ReadBlock(r) => (vec![r.block_id], false),
            Command::ReadChunk(r) => (vec![r.block_id], false),
            Command::ReadRanges(r) => (vec![r.block_id], false),
            Command::GetCommittedBlockLength(r) => (vec![r.block_id], false),
            _ => return Err("ran a command on a whole container".to_owned()),
        };
        let token = Token::decode_text(request.encoded_token()).ok();
        let issued = token.and_then(|token| self.tokens.get(&token.password));
        let &(container, local, may_write) = issued.ok_or("accessed a block without a token")?;
        let granted = (container.cast_signed(), local.cast_signed());
        let same = blocks
            .iter()
            .all(|block| (block.container_id, block.local_id) == granted);
        require(
            same && request.container_id == granted.0,
            "used the token of another block",
        )?;
        require(may_write || !writes, "wrote with a read token")
    }
}
