//! Hadoop-style option parsing: options have a single dash and precede the first argument.

use super::error::{FsError, Result};

/// The options and arguments that a command accepts.
#[derive(Debug, Clone, Copy)]
pub(super) struct CommandFormat {
    /// Options without a value.
    pub flags: &'static [&'static str],
    /// Options with a value.
    pub values: &'static [&'static str],
    /// Minimum and maximum number of positional arguments.
    pub arguments: (usize, usize),
}

#[derive(Debug, Default)]
pub(super) struct ParsedArgs {
    flags: Vec<&'static str>,
    values: Vec<(&'static str, String)>,
    /// The positional arguments.
    pub arguments: Vec<String>,
}

/// No upper limit on the number of arguments.
pub(super) const ANY: usize = usize::MAX;

impl CommandFormat {
    /// Creates a format whose options are all flags.
    pub(super) const fn new(flags: &'static [&'static str], arguments: (usize, usize)) -> Self {
        Self {
            flags,
            values: &[],
            arguments,
        }
    }

    /// Parses the words after the command name. Fails on an unknown option or a wrong argument count.
    pub(super) fn parse(&self, words: Vec<String>) -> Result<ParsedArgs> {
        let mut args = ParsedArgs::default();
        let mut words = words.into_iter().peekable();
        while let Some(word) = words.next_if(|word| word.starts_with('-') && word != "-") {
            if word == "--" {
                break;
            }
            let option = &word[1..];
            if let Some(flag) = self.flags.iter().find(|flag| **flag == option) {
                args.flags.push(flag);
            } else if let Some(name) = self.values.iter().find(|name| **name == option) {
                let value = words.next_if(|word| !word.starts_with('-') || word == "-");
                args.values.push((name, value.unwrap_or_default()));
            } else {
                return Err(FsError::Argument(format!("Illegal option {word}")));
            }
        }
        args.arguments = words.collect();
        let (min, max) = self.arguments;
        let count = args.arguments.len();
        if count < min {
            let text = format!("Not enough arguments: expected {min} but got {count}");
            return Err(FsError::Argument(text));
        }
        if count > max {
            let text = format!("Too many arguments: expected {max} but got {count}");
            return Err(FsError::Argument(text));
        }
        Ok(args)
    }
}

impl ParsedArgs {
    pub(super) fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// Returns the flags, sorted and without duplicates.
    pub(super) fn flags(&self) -> Vec<&'static str> {
        let mut flags = self.flags.clone();
        flags.sort_unstable();
        flags.dedup();
        flags
    }

    /// Returns the value of an option. The last occurrence wins.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let found = self.values.iter().rev().find(|(args, _)| *args == name);
        found.map(|(_, value)| value.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT: CommandFormat = CommandFormat {
        flags: &["R", "skipTrash"],
        values: &["t"],
        arguments: (1, 2),
    };

    fn parse(line: &str) -> Result<ParsedArgs> {
        FORMAT.parse(line.split_whitespace().map(str::to_owned).collect())
    }

    #[test]
    fn options_precede_arguments() {
        let args = parse("-R -t 5 -skipTrash a -R").unwrap();
        assert!(args.has("R") && args.has("skipTrash"));
        assert_eq!(args.value("t"), Some("5"));
        assert_eq!(args.arguments, ["a", "-R"]);
        let args = parse("-- -R").unwrap();
        assert_eq!(args.arguments, ["-R"]);
        assert!(!args.has("R"));
        assert_eq!(parse("- x").unwrap().arguments, ["-", "x"]);
    }

    #[test]
    fn usage_errors_match_hadoop() {
        for (line, expected) in [
            ("-x a", "Illegal option -x"),
            ("-rR a", "Illegal option -rR"),
            ("-R", "Not enough arguments: expected 1 but got 0"),
            ("a b c", "Too many arguments: expected 2 but got 3"),
        ] {
            assert_eq!(parse(line).unwrap_err().to_string(), expected);
        }
    }
}
