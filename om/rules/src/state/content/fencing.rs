//! The stamps that fence buffered changes (docs/design/caching.md).
//!
//! An inode has one stamp for its content and one for its attributes. Apply refuses a change if another client has set
//! the stamp after the index in the change's token. Under a delegation, mounts send [`ozone_proto::BUFFERED`], which always
//! passes. After an eviction they send real tokens. They also compare the content stamp before they write mapped pages back.

use ozone_proto::namespace::WriteStamp;
use ozone_proto::om::Status;

use crate::error::{OmError, Result};
use crate::state::apply::CommandContext;
use crate::state::retained_sessions::first_id;

/// Checks the `token` of a buffered change, and records the command in `stamp`. Fails with `FENCED`.
pub fn check_and_stamp(
    stamp: &mut Option<WriteStamp>,
    token: Option<u64>,
    command: &CommandContext,
) -> Result<()> {
    let (last, writer) = (stamp.unwrap_or_default(), first_id(command.session));
    let foreign_index = ozone_model::grants::foreign_index(last, writer);
    if token.is_some_and(|token| token < foreign_index) {
        return Err(OmError::refused(
            Status::Fenced,
            "another client accessed the file while this mount was unresponsive: write the data again",
        ));
    }
    *stamp = Some(WriteStamp {
        writer,
        index: command.index,
        foreign_index,
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::retained_sessions::successor;

    fn accepted(
        stamp: &mut Option<WriteStamp>,
        session: u64,
        index: u64,
        token: Option<u64>,
    ) -> bool {
        let command = CommandContext {
            session,
            index,
            ..Default::default()
        };
        check_and_stamp(stamp, token, &command).is_ok()
    }

    #[test]
    fn own_changes_leave_a_token_valid_also_in_a_resumed_session() {
        let stamp = &mut None;
        assert!(accepted(stamp, 7, 10, Some(0)));
        assert!(accepted(stamp, 7, 11, None));
        assert!(successor(7).is_some_and(|resumed| accepted(stamp, resumed, 12, Some(0))));
    }

    #[test]
    fn a_foreign_change_voids_older_tokens_even_after_further_own_changes() {
        let stamp = &mut None;
        assert!(accepted(stamp, 7, 10, Some(0)));
        assert!(accepted(stamp, 8, 11, None));
        assert!(!accepted(stamp, 7, 12, Some(10)));
        assert!(accepted(stamp, 7, 13, Some(11)));
        assert!(!accepted(stamp, 7, 14, Some(10)));
    }
}
