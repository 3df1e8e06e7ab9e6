//! Jobs keep their output open in an object store while mounts crash. Committed bytes must stay.

use std::time::Duration;

use bytes::Bytes;
use libc::{O_APPEND, O_CREAT, O_WRONLY};
use nix::errno::Errno;
use tokio::time::sleep;

use crate::admin::VOLUME;
use crate::check::Via;
use crate::check::model::Run;
use crate::fuse::Result;
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::mounts::BUCKET;
use crate::mounts::program::{Program, runs};
use crate::mounts::round::Round;
use crate::trace;

/// The first programs write one file each, and the others read.
pub(crate) const WRITERS: usize = 3;
/// This writer replaces an object. The others only append, and open their file again after an error.
const REPLACER: usize = 2;
/// The last record before each fsync. No other record has its value.
const END: Run = (u8::MAX, 1);
/// How long the OM may take to find an abandoned draft.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The evidence of committed bytes in one file.
#[derive(Default)]
pub(crate) struct Output {
    writer: Option<Via>,
    /// The contents that other mounts have read.
    seen: Vec<Bytes>,
    /// The records that an fsync has confirmed.
    synced: Vec<Run>,
}

fn name(writer: usize) -> String {
    format!("out{writer}")
}

pub(super) async fn run(program: &Program<'_>) -> Option<()> {
    if program.id >= WRITERS {
        return read(program).await;
    }
    program.round.outputs.borrow_mut()[program.id].writer = Some(program.via);
    if program.attempt("write", write(program)).await.is_none()
        && program.id != REPLACER
        && one_in(2)
    {
        program.attempt("write again", write(program)).await?;
        trace::event("continued draft", program.id);
    }
    Some(())
}

async fn write(program: &Program<'_>) -> Result<()> {
    let file = program
        .thread
        .open(&name(program.id), O_WRONLY | O_APPEND | O_CREAT)
        .await?;
    let written = Box::pin(async {
        if program.id == REPLACER || one_in(2) {
            file.write(0, END).await?;
            file.fsync().await?;
        }
        if program.id == REPLACER {
            file.truncate().await?;
        }
        let mut records = Vec::new();
        while records.is_empty() || program.continues().await {
            // The largest record is not stored inline.
            let record = (program.round.new_value(), pick(&[10, 100, 3000, 17_000]));
            file.write(0, record).await?;
            records.push(record);
            sleep(up_to_ms(200)).await;
        }
        file.write(0, END).await?;
        file.fsync().await?;
        program.round.outputs.borrow_mut()[program.id]
            .synced
            .extend(records);
        Ok(())
    })
    .await;
    written.and(file.close().await)
}

async fn read(program: &Program<'_>) -> Option<()> {
    let (outputs, idle_ms) = (&program.round.outputs, pick(&[150, 800]));
    while program.continues().await {
        sleep(up_to_ms(idle_ms)).await;
        let writer = below(WRITERS as u64) as usize;
        let content = async {
            match program.cat(&name(writer)).await {
                Err(Errno::ENOENT) => Ok(Bytes::new()),
                other => other,
            }
        };
        let content = program.attempt("read", content).await?;
        let output = &mut outputs.borrow_mut()[writer];
        if output.writer != Some(program.via) && !content.is_empty() && content != [END.0][..] {
            output.seen.push(content);
        }
    }
    Some(())
}

/// Follows the unmount. Each object must be whole, and have all committed bytes once its draft is recovered.
pub(super) async fn verify(round: &Round) {
    for (writer, output) in round.outputs.take().into_iter().enumerate() {
        let (path, deadline) = (name(writer), kernel::now() + SETTLE_LIMIT);
        let key = format!("{}/{path}", round.dir());
        let mut content = round.read_stored(&path).await.1.unwrap_or_default();
        assert!(
            content.last().is_none_or(|it| *it == END.0),
            "S3 shows a part of {key}: {:?}",
            runs(&content)
        );
        while let Some(lost) = output.missing_in(&content) {
            assert!(
                kernel::now() < deadline,
                "{key} has lost the committed {lost:?}: it has {:?}",
                runs(&content)
            );
            let namespace = round.client.namespace();
            for draft in namespace
                .list_drafts(VOLUME, BUCKET, &key)
                .await
                .unwrap_or_default()
            {
                assert!(
                    writer == REPLACER || !draft.is_set_aside,
                    "{key} has only grown, but is set aside"
                );
                let (event, suffix) = match draft.is_set_aside {
                    true => ("recovered draft", ".recovered"),
                    false => ("published draft", ""),
                };
                let outcome = namespace
                    .recover_draft((VOLUME, BUCKET), &draft, &format!("{key}{suffix}"))
                    .await;
                trace::event(event, format_args!("{key}: {outcome:?}"));
                content = round
                    .read_stored(&format!("{path}{suffix}"))
                    .await
                    .1
                    .unwrap_or_default();
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Output {
    fn missing_in(&self, content: &[u8]) -> Option<Vec<Run>> {
        let stored = runs(content);
        let seen = self.seen.iter().find(|it| !content.starts_with(it));
        let synced = self.synced.iter().find(|it| !stored.contains(it));
        seen.map(|it| runs(it)).or(synced.map(|it| vec![*it]))
    }
}
