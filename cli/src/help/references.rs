//! Generates the references of commands and settings, and checks that the manual has the current ones.

use std::path::Path;

use clap::Command;
use ozone_config::{KEYS, KeySpec, Kind};

const COMMANDS: &str = "\
# Commands

This page has the help of each command, as `ozone COMMAND -h` prints it. `make docs` generates it.
The global options of [ozone](#ozone) apply to all commands.

The commands of Apache Ozone keep its output, so that scripts run unchanged. In a script, pass `--json` where a command has it.
";

const SETTINGS: &str = "\
# Settings

```sh
ozone config set ozone.backup.interval=30m   # on all hosts
ozone getconf confKey ozone.om.address       # one value on this host
ozone getconf list --describe                # all values, with their descriptions
```

A process reads its settings when it starts. Each of these sources overrides the ones before it:

1. The default.
2. The [settings of the cluster](../operations/installation.md), on a host of `ozone init` or `ozone join`.
3. The file of `--conf`, or else `ozone-site.xml` in `$OZONE_CONF_DIR`, `/etc/hadoop` or `/etc/ozone`.
4. The environment variable `OZONE-SITE.XML_<name>`.
5. `--set <name>=<value>`.

A size has a unit, as in `256MB`. So has a duration, as in `30s`: a bare number counts milliseconds. Commas separate the items
of a list, and directories. `<name>.<service>` and `<name>.<service>.<node>` override a setting that is *per node*.

`make docs` generates this page from `libs/config/src/keys.rs`.
";

/// A setting belongs to the first section that lists a part of its name, or else to [`GENERAL`].
#[rustfmt::skip]
const SECTIONS: [(&str, &[&str]); 8] = [
    ("Backups", &["backup"]),
    ("Gateways", &["s3", "s3g", "httpfs", "web"]),
    ("Monitoring", &["recon", "tracing", "audit"]),
    ("Security", &["security", "kerberos", "x509", "secret", "token", "tls", "acl", "administrators", "encryption"]),
    ("Ozone Manager (OM)", &["om", "lifecycle", "snapshot"]),
    ("Storage Container Manager (SCM)", &["scm"]),
    ("Datanodes", &["datanode", "container", "heartbeat"]),
    ("Clients", &["client", "fs"]),
];
const GENERAL: &str = "General";

fn check(name: &str, expected: &str) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(dir.join(name), expected).unwrap();
    }
    assert!(
        std::fs::read_to_string(dir.join(name)).is_ok_and(|actual| actual == expected),
        "docs/reference/{name} is out of date: run `make docs`"
    );
}

/// Escapes plain text for a table cell, except its code spans. An escaped slash keeps a path on a server from counting as
/// a path of the source tree.
fn escape(text: &str) -> String {
    let (mut escaped, mut is_code) = (String::new(), false);
    for letter in text.chars() {
        is_code ^= letter == '`';
        if letter == '|' || (!is_code && "\\<>[]*_&~/".contains(letter)) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    escaped
}

fn code_block(text: &str) -> String {
    let lines = Vec::from_iter(text.trim_end().lines().map(str::trim_end));
    format!("\n```text\n{}\n```\n", lines.join("\n"))
}

/// The width is fixed, so that the page does not depend on a terminal.
fn help_of(command: &Command) -> String {
    code_block(&command.clone().term_width(100).render_help().to_string())
}

fn add_subcommands(page: &mut String, parent: &Command, level: &str) {
    for command in parent.get_subcommands().filter(|it| !it.is_hide_set()) {
        let name = command.get_bin_name().unwrap();
        *page += &format!("\n{level} {name}\n{}", help_of(command));
        if name == "ozone fs" {
            *page += &code_block(&ozone_shell::FsArgs::help());
        }
        add_subcommands(page, command, "###");
    }
}

fn section_of(spec: &KeySpec) -> &'static str {
    let found = SECTIONS
        .into_iter()
        .find(|(_, parts)| spec.name.split('.').any(|it| parts.contains(&it)));
    found.map_or(GENERAL, |(title, _)| title)
}

fn type_of(spec: &KeySpec) -> String {
    let mut text = match spec.kind {
        Kind::Text => "text".to_owned(),
        Kind::List => "list".to_owned(),
        Kind::Size => "size".to_owned(),
        Kind::Duration => "duration".to_owned(),
        Kind::Int => "integer".to_owned(),
        Kind::Limit => "integer, or -1 for no limit".to_owned(),
        Kind::Fraction => "number from 0 to 1".to_owned(),
        Kind::Percentage => "number above 0 and below 100".to_owned(),
        Kind::Bool => "`true`, `false`".to_owned(),
        Kind::Address(port) => format!("address, by default with port {port}"),
        Kind::Dirs => "directories".to_owned(),
        Kind::Choice(words) => format!("`{}`", words.join("`, `")).replace("``", "empty"),
    };
    if spec.above_zero {
        text += ", not 0";
    }
    if spec.per_node {
        text += ", per node";
    }
    text
}

fn row(spec: &KeySpec) -> String {
    let default = match (spec.default, spec.fallback) {
        (_, Some(it)) if it.below.is_empty() => format!("`${{{}}}`", it.key),
        (_, Some(it)) => format!("`${{{}}}/{}`", it.key, it.below),
        (None | Some(""), None) => "unset".to_owned(),
        (Some(value), None) => format!("`{value}`"),
    };
    let mut doc = spec.doc.to_owned();
    if !spec.aliases.is_empty() {
        doc += &format!(" Also named `{}`.", spec.aliases.join("`, `"));
    }
    let cells = [format!("`{}`", spec.name), default, type_of(spec), doc];
    format!("| {} |\n", cells.map(|it| escape(&it)).join(" | "))
}

#[test]
fn the_reference_has_the_help_of_every_command() {
    let top = super::command();
    let mut page = format!("{COMMANDS}\n## ozone\n{}", help_of(&top));
    // The options that all commands share appear only once.
    let mut top = top
        .mut_args(|it| it.global(false))
        .propagate_version(false)
        .disable_help_flag(true)
        .disable_help_subcommand(true);
    top.build();
    add_subcommands(&mut page, &top, "##");
    check("commands.md", &page);
}

#[test]
fn the_reference_has_every_setting() {
    let (mut page, mut specs) = (SETTINGS.to_owned(), KEYS.to_vec());
    specs.sort_by_key(|spec| spec.name);
    for title in std::iter::once(GENERAL).chain(SECTIONS.map(|(title, _)| title)) {
        page +=
            &format!("\n## {title}\n\n| Name | Default | Type | Meaning |\n|---|---|---|---|\n");
        page.extend(specs.iter().filter(|it| section_of(it) == title).map(row));
    }
    check("settings.md", &page);
}

#[test]
fn markup_is_escaped_outside_of_code() {
    assert_eq!(escape("a.<b> `<c>|d`"), r"a.\<b\> `<c>\|d`");
}
