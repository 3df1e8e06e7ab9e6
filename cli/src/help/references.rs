//! Generates the references of commands and settings, and checks that the manual has the current ones.

use std::path::Path;

use clap::Command;
use ozone_config::{KEYS, KeySpec, Kind};

const COMMANDS: &str = "\
# Commands

This page lists every command with its purpose. For a command's options and examples, run it with `--help`, or read its manual page:

```sh
ozone sh key put --help
man ozone-sh-key-put      # installed by the packages
```

`--conf FILE` selects a configuration file, and `--set KEY=VALUE` overrides one [setting](settings.md). Commands that also exist in
Apache Ozone print the same output, apart from the [listed differences](apache-ozone.md). In a script, pass `--json` if the command has it.

`make docs` generates this page from the help texts.
";

const SETTINGS: &str = "\
# Settings

This page lists every setting with its default. These commands change and show settings:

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

Write a size with its unit, as in `256MB`, and a duration likewise, as in `30s`. A duration without a unit is in milliseconds.
Separate the items of a list, or several directories, with commas. A setting that is marked *per node* can be overridden for one
OM or SCM service as `<name>.<service>`, and for one of its members as `<name>.<service>.<node>`.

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

/// Escapes plain text for Markdown, except its code spans. An escaped slash keeps a path on a server from counting as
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

fn line_of(command: &Command) -> String {
    let mut usage = command.get_bin_name().unwrap().to_owned();
    for argument in command.get_positionals().filter(|it| !it.is_hide_set()) {
        usage += &format!(" {argument}");
    }
    let about = command.get_about().expect("a description").to_string();
    format!("- `{usage}`: {}.\n", escape(about.trim_end_matches('.')))
}

/// Adds a section that lists the subcommands of `parent`, followed by the sections of those that have subcommands themselves.
fn add_sections(page: &mut String, parent: &Command) {
    let name = parent.get_bin_name().unwrap_or("ozone");
    let commands = Vec::from_iter(parent.get_subcommands().filter(|it| !it.is_hide_set()));
    if name == "ozone fs" {
        // Hadoop's syntax is not parsed by clap, so these commands come from the synopsis of `ozone fs -help`.
        let help = ozone_shell::FsArgs::help();
        let lines = Vec::from_iter(
            help.lines()
                .filter_map(|it| it.strip_prefix("\t[")?.strip_suffix(']')),
        );
        *page += &format!("\n## {name}\n\n```text\n{}\n```\n", lines.join("\n"));
    } else if !commands.is_empty() {
        let level = if name.split(' ').count() > 2 {
            "###"
        } else {
            "##"
        };
        *page += &format!("\n{level} {name}\n\n");
        page.extend(commands.iter().map(|it| line_of(it)));
    }
    for command in commands {
        add_sections(page, command);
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
fn the_reference_has_every_command() {
    let mut top = super::command().disable_help_subcommand(true);
    top.build();
    let mut page = COMMANDS.to_owned();
    add_sections(&mut page, &top);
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
