//! The text and the exit code of a failed command.

use std::process::ExitCode;

use anyhow::Error;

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

/// Prints the error and returns [`FAILED`].
pub(crate) fn fail(error: impl Into<Error>) -> ExitCode {
    eprintln!("ozone: {}", describe(&error.into()));
    ExitCode::from(FAILED)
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
