//! Decodes WRITE, and chooses between the synchronous path and a task. Also serves COPY_FILE_RANGE.

use std::time::Instant;

use bytes::Bytes;
use fuser::{
    FileHandle, LockOwner, OpenFlags, ReplyCopyFileRange, ReplyWrite, Request, WriteFlags,
};
use futures::FutureExt;
use ozone_client::timesheet::Waited;

use crate::cache::inode::append_order::Part;
use crate::cache::write_buffer::request::Write;
use crate::counts;
use crate::fuse::call::Call;
use crate::fuse::convert::caller_of;
use crate::fuse::start::record_latency;
use crate::fuse::{Fuse, reply};
use crate::ledger::change::{RESENT, is_resent};
use crate::profile::recording::note_bytes;
use crate::vfs::arguments::FileRange;

/// Longest copy of one request, in bytes. Older kernels count them in 32 bits.
const MAX_COPY: u64 = 1 << 31;

pub(super) fn decode(
    fh: FileHandle,
    offset: u64,
    data: &[u8],
    write_flags: WriteFlags,
    flags: OpenFlags,
    owner: Option<LockOwner>,
) -> Write {
    let from_mapping = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
    Write {
        handle: fh.0,
        offset,
        length: data.len(),
        kill_privileges: write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID),
        append: flags.0 & nix::libc::O_APPEND != 0 && !from_mapping,
        has_further_part: false,
        durable: flags.0 & nix::libc::O_DSYNC != 0,
        unbuffered: flags.0 & nix::libc::O_DIRECT != 0,
        from_mapping,
        lock_owner: owner.map(|owner| owner.0),
    }
}

impl Fuse {
    /// Copies from a handle and an offset.
    pub(super) fn copy_range(
        &self,
        req: &Request,
        from: (u64, u64),
        (ino, mut to): (fuser::INodeNo, FileRange),
        reply: ReplyCopyFileRange,
    ) {
        to.length = to.length.min(MAX_COPY);
        let (vfs, caller) = (self.vfs.get(), caller_of(req));
        let work = async move { vfs.copy_range(&caller, from, to).await };
        self.run(
            req,
            ("copy_file_range", ino.0),
            reply,
            work,
            |reply, copied| {
                note_bytes(copied, copied);
                reply.copied(copied);
            },
        );
    }

    /// Buffers `data` on this thread if possible. Only a write that has to wait is copied for a task.
    pub(super) fn write_file(
        &self,
        req: &Request,
        call: Call,
        write: Write,
        data: &[u8],
        reply: ReplyWrite,
    ) {
        let size = u32::try_from(data.len()).unwrap_or(u32::MAX);
        let started = Instant::now();
        self.announce_transfer(data.len());
        counts::add_written(data.len());
        let vfs = self.vfs.get();
        if vfs.supervisor().failure().is_some() {
            return reply.error(fuser::Errno::EIO);
        }
        let respond = move |reply: ReplyWrite, ()| {
            note_bytes(0, size.into());
            reply.written(size);
        };
        let sample = self.sample(req, &vfs, (call.op, call.node));
        let is_plain = !is_resent(req.request_id().0)
            && !vfs.may_have_lost_locks()
            && self.waits.abandoned.changes_before(&call).is_empty();
        let part = Part {
            request: req.request_id().0 & !RESENT,
            offset: write.offset,
            length: size,
        };
        let appended = write.append.then(|| vfs.unaliased(call.node)).flatten();
        let turn = appended
            .as_ref()
            .filter(|_| is_plain)
            .and_then(|it| it.try_append_turn(part));
        // Only a direct write names its owner. The parts of a cached one end at pages.
        let vectored = appended
            .clone()
            .filter(|it| write.lock_owner.is_some() && it.may_have_further_part(write.length));
        let waits_at = appended.filter(|_| turn.is_none());
        let admitted = match is_plain && waits_at.is_none() && vectored.is_none() {
            true => vfs.admit_write(write),
            false => Ok(None),
        };
        match admitted {
            Ok(Some(file)) => {
                let mut reply = Some(reply);
                let delay = vfs.buffer_write(file, data, || {
                    drop(turn);
                    if let Some(sample) = sample {
                        sample.finish((0, size.into()), Waited::default());
                    }
                    if let Some(reply) = reply.take() {
                        reply.written(size);
                    }
                    record_latency(call.op, started);
                });
                return match delay.zip(reply) {
                    Some((delay, reply)) => self.run(req, call, reply, delay.map(Ok), respond),
                    None => {
                        self.busy_poll.after_reply(req.pid(), started);
                        self.handover.gate.before_read(req.request_id());
                    }
                };
            }
            Ok(None) => {}
            Err(error) => return reply::refuse("write", reply, &error),
        }
        let (vfs, caller, data) = (vfs.clone(), caller_of(req), Bytes::copy_from_slice(data));
        let work = async move {
            let _turn = match waits_at {
                Some(inode) => Some(inode.append_turn(part).await?),
                None => turn,
            };
            let Some(file) = vectored else {
                return vfs.write(&caller, write, data).await;
            };
            let write = Write {
                has_further_part: file.has_further_part(caller.pid, write.length).await,
                ..write
            };
            let written = vfs.write(&caller, write, data).await;
            written.inspect_err(|_| file.end_vector_append())
        };
        self.run(req, call, reply, work, respond);
    }
}
