//! Adds the usage to errors about invalid values and missing subcommands, as clap does for other errors.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, CommandFactory, Error};

use crate::error::CliError;

/// Wraps the parser `P` and adds the command's usage to its errors.
#[derive(Debug, Clone)]
pub(crate) struct WithUsage<P>(pub(crate) P);

impl<P: TypedValueParser> TypedValueParser for WithUsage<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, Error> {
        self.0.parse_ref(command, arg, value).map_err(|mut error| {
            let usage = command.clone().render_usage();
            error.insert(ContextKind::Usage, ContextValue::StyledStr(usage));
            error
        })
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// Builds the error for a group without a subcommand, including the group's help text.
pub(crate) fn missing<A: CommandFactory>(group: Option<&str>) -> CliError {
    let mut command = A::command();
    command.build();
    let group = match group {
        Some(name) => command.find_subcommand_mut(name),
        None => Some(&mut command),
    };
    let help = group.map(|group| group.render_help().to_string());
    CliError::MissingSubcommand {
        help: help.unwrap_or_default(),
    }
}
