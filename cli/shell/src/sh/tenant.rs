//! `ozone tenant` and `ozone sh user`, which answer as Apache Ozone does while multi-tenancy is off, its default.

use std::process::ExitCode;

use crate::error::{CliError, Result};
use crate::output::exit;

/// The arguments of a multi-tenancy command, which are ignored.
#[derive(Debug, Clone, clap::Args)]
pub struct TenantArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    words: Vec<String>,
}

impl TenantArgs {
    pub(crate) fn refuse(self) -> Result<()> {
        Err(CliError::NoTenants)
    }

    /// Fails with the exit code of `ozone sh`.
    pub fn run(self) -> ExitCode {
        exit(self.refuse())
    }
}
