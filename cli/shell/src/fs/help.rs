//! `-help`, `-usage` and usage errors.

use super::commands::{COMMANDS, Command, find};
use super::error::{FsError, Result};
use super::run::Run;

const PREFIX: &str = "Usage: ozone fs [generic options]";
/// Line width of a description.
const WIDTH: usize = 80;
const GENERIC: &str = "
Generic options supported are:
-conf <configuration file>        specify an application configuration file
-D <property=value>               define a value for a given property
-fs <ofs://host:port>             specify default filesystem URL to use, overrides 'fs.defaultFS' property from configurations.

The general command line syntax is:
command [genericOptions] [commandOptions]
";

/// Returns the usage of all commands.
pub(super) fn all() -> String {
    let lines = COMMANDS
        .iter()
        .map(|command| format!("\t[{}]\n", line(command)));
    format!("{PREFIX}\n{}{GENERIC}", lines.collect::<String>())
}

/// Returns the usage and the descriptions of all commands.
pub(super) fn all_described() -> String {
    let parts = std::iter::once(all()).chain(COMMANDS.iter().map(described));
    Vec::from_iter(parts).join("\n")
}

/// Formats the error for an invalid command line, followed by the usage.
pub(super) fn usage_error(word: &str, error: &FsError) -> String {
    let mut text = String::new();
    for line in error.to_string().lines() {
        text.push_str(&format!("{word}: {line}\n"));
    }
    let known = word.strip_prefix('-').and_then(find);
    if !word.starts_with('-') && find(word).is_some() {
        text.push_str(&format!(
            "Did you mean -{word}?  This command begins with a dash.\n"
        ));
    }
    text.push_str(&all());
    if let Some(command) = known {
        text.push_str(&format!("\n{PREFIX} {}\n", line(command)));
    }
    text
}

/// Prints the usage of the named commands, or of all commands.
pub(super) async fn usage(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    if words.is_empty() {
        return run.text(&all()).await;
    }
    for word in words {
        let text = format!("{PREFIX} {}", line(named(&word)?));
        run.lines(&text).await?;
    }
    Ok(())
}

/// Prints the descriptions of the named commands, or of all commands.
pub(super) async fn help(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    if words.is_empty() {
        return run.text(&all_described()).await;
    }
    for word in words {
        run.text(&described(named(&word)?)).await?;
    }
    Ok(())
}

fn named(word: &str) -> Result<&'static Command> {
    let found = find(word.strip_prefix('-').unwrap_or(word));
    found.ok_or_else(|| FsError::Argument(format!("`{word}': Unknown command")))
}

fn line(command: &Command) -> String {
    match command.usage {
        "" => format!("-{}", command.name),
        usage => format!("-{} {usage}", command.name),
    }
}

fn described(command: &Command) -> String {
    let mut lines = vec![format!("{} :", line(command)), String::from(" ")];
    for word in command.about.split(' ') {
        let last = lines.len() - 1;
        match lines[last].len() + 1 + word.len() > WIDTH {
            true => lines.push(format!("  {word}")),
            false => {
                lines[last].push(' ');
                lines[last].push_str(word);
            }
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptions_fit_into_a_terminal() {
        for command in COMMANDS {
            let text = described(command);
            let body = text.lines().skip(1);
            for line in body {
                assert!(line.len() <= WIDTH && line.starts_with("  "), "{line}");
            }
        }
    }

    #[test]
    fn an_invalid_command_line_prints_the_usage() {
        let error = FsError::Argument("Illegal option -z".to_owned());
        let text = usage_error("-ls", &error);
        assert!(text.starts_with("-ls: Illegal option -z\nUsage: ozone fs [generic options]\n"));
        let last = text.lines().last().unwrap();
        assert!(
            last.starts_with("Usage: ozone fs [generic options] -ls [-C]"),
            "{last}"
        );
        let error = FsError::Argument("Unknown command".to_owned());
        assert!(usage_error("ls", &error).contains("Did you mean -ls?"));
    }
}
