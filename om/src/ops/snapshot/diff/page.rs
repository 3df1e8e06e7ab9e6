//! The pages of a report, and their continuation tokens.
//!
//! A token is the number of the next entry. For the live tree, the checksum of the earlier entries follows. A report that
//! was computed again thus continues only if all pages together show one moment.

use ozone_proto::om::{SnapshotDiffReportProto, SnapshotDiffRequest};

use crate::error::{Result, refuse};
use crate::state::snapshots::diff::entry::DiffEntry;
use crate::state::snapshots::diff::store::Report;

/// Length of the number. An offset or a page number in place of a token is refused.
const TOKEN_DIGITS: usize = 20;

/// Returns the requested page, with at most `max_size` entries.
pub(super) fn read(
    report: &Report,
    request: &SnapshotDiffRequest,
    max_size: usize,
    is_live: bool,
) -> Result<SnapshotDiffReportProto> {
    let token_at = |at: u64| -> Result<String> {
        Ok(match report.checksum(at)?.filter(|_| is_live) {
            Some(checksum) => format!("{at:0TOKEN_DIGITS$}-{checksum:08x}"),
            None => format!("{at:0TOKEN_DIGITS$}"),
        })
    };
    let token = request.token();
    let from = match token
        .get(..TOKEN_DIGITS)
        .and_then(|it| it.parse::<u64>().ok())
    {
        None if token.is_empty() => 0,
        Some(at) if at <= report.len() && token_at(at)? == token => at,
        Some(_) if is_live => {
            return Err(refuse::invalid(format!(
                "the live tree has changed in the pages before token {token:?}: start again, or compare two snapshots"
            )));
        }
        _ => {
            return Err(refuse::invalid(format!(
                "invalid snapshot diff token {token:?}: use the token of the previous page"
            )));
        }
    };
    let size = match request.page_size() as usize {
        0 => max_size,
        requested => requested.min(max_size),
    };
    let next = Some(from.saturating_add(size as u64)).filter(|next| *next < report.len());
    Ok(SnapshotDiffReportProto {
        volume_name: request.volume_name.clone(),
        bucket_name: request.bucket_name.clone(),
        from_snapshot: request.from_snapshot.clone(),
        to_snapshot: request.to_snapshot.clone(),
        diff_list: report
            .page(from, size)?
            .iter()
            .map(DiffEntry::entry)
            .collect(),
        token: next.map(token_at).transpose()?,
    })
}
