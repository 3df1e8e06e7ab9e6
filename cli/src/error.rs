//! The text and the exit code of a failed command.

use std::process::ExitCode;

use anyhow::Error;
use ozone_common::report;
use ozone_fs::MountError;
use ozone_mirror::MirrorError;

use crate::output::OutputError;

/// Exit code of a failed command, as in Apache Ozone.
pub(crate) const FAILED: u8 = 255;

/// Joins an error and its causes. Unlike `{:#}`, skips a cause that the message already quotes, as most of ours do.
pub(crate) fn describe(error: &Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Whether the reader of standard output has left.
pub(crate) fn is_closed_output(error: &Error) -> bool {
    let of_output = match error.downcast_ref::<MirrorError>() {
        Some(MirrorError::Output(cause)) => Some(cause),
        _ => error.downcast_ref::<OutputError>().map(|it| &it.0),
    };
    of_output.is_some_and(ozone_shell::is_closed_pipe)
}

/// Prints the error, unless the reader of standard output has left.
pub(crate) fn report(error: &Error) {
    if !is_closed_output(error) {
        report!("ozone: {}", describe(error));
    }
}

/// Prints the error, and returns its exit code. That is [`FAILED`], unless the CSI driver must recognize the cause.
pub(crate) fn fail(error: impl Into<Error>) -> ExitCode {
    let error = error.into();
    report(&error);
    ExitCode::from(match error.downcast_ref() {
        Some(MountError::Locked(_)) => ozone_csi::LOCKED_EXIT_CODE,
        _ => FAILED,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_named_once() {
        let error = Error::msg("no space")
            .context("cannot write: no space")
            .context("/data");
        assert_eq!(describe(&error), "/data: cannot write: no space");
    }
}
