//! The long options that Apache Ozone writes with one dash, which clap cannot parse.

use std::ffi::OsString;

const ACL_COMMANDS: &[&str] = &["addacl", "removeacl", "setacl"];
/// The commands that take an option, its spelling in Ozone, and its long form.
const OPTIONS: [(&[&str], &str, &str); 5] = [
    (&["admin"], "-host", "--service-host"),
    (&["admin"], "-id", "--service-id"),
    (&["admin"], "-nodeid", "--nodeid"),
    (&["admin"], "-hostname", "--hostname"),
    (ACL_COMMANDS, "-al", "--acls"),
];

/// Replaces these options with their long forms, between their command and `--`.
pub fn expand_options(mut words: Vec<OsString>) -> Vec<OsString> {
    for (commands, short, long) in OPTIONS {
        let options = words.iter_mut().take_while(|word| *word != "--");
        for word in options.skip_while(|word| {
            commands
                .iter()
                .all(|command| word.to_str() != Some(command))
        }) {
            let text = word.to_string_lossy();
            let (name, value) = text.split_at(text.find('=').unwrap_or(text.len()));
            if name == short {
                *word = format!("{long}{value}").into();
            }
        }
    }
    words
}
