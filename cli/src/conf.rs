//! `ozone getconf` and `ozone genconf`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Error, Result, anyhow, bail};
use clap::{Args, Subcommand};
use ozone_common::report;
use ozone_config::{Config, KEYS, ServiceNode, keys, om_nodes, scm_nodes};
use serde_json::{Value, json};

use crate::error::{FAILED, describe, is_closed_output};
use crate::output;

const TEMPLATE: &str = "\
<configuration>
  <property><name>ozone.metadata.dirs</name><value>/var/lib/ozone</value></property>
  <property><name>ozone.om.address</name><value>localhost</value></property>
  <property><name>ozone.scm.client.address</name><value>localhost</value></property>
  <property><name>ozone.scm.names</name><value>localhost</value></property>
</configuration>
";

/// Arguments of `ozone getconf`.
#[derive(Args)]
pub(crate) struct GetconfArgs {
    #[command(subcommand)]
    command: GetconfCommand,
}

#[derive(Subcommand)]
enum GetconfCommand {
    /// Prints the value of a configuration key.
    #[command(name = "confKey", alias = "-confKey")]
    ConfKey {
        /// Configuration key, such as ozone.om.address.
        key: String,
    },
    /// Prints the hosts of the OMs.
    #[command(name = "ozonemanagers", alias = "-ozonemanagers")]
    OzoneManagers,
    /// Prints the hosts of the SCMs.
    #[command(name = "storagecontainermanagers", alias = "-storagecontainermanagers")]
    StorageContainerManagers,
    /// Prints all known keys and their values.
    #[command(name = "list")]
    List {
        /// Adds the description of each key, and the keys without a value.
        #[arg(long)]
        describe: bool,
        /// Prints all keys as JSON, with their descriptions.
        #[arg(long)]
        json: bool,
    },
}

pub(crate) fn run(args: &GetconfArgs, config: &Config) -> ExitCode {
    let printed = match &args.command {
        GetconfCommand::ConfKey { key } => match config.get(key) {
            Some(value) => output::line(value),
            None => Err(anyhow!("Configuration {key} is missing.")),
        },
        GetconfCommand::OzoneManagers => {
            om_nodes(config).map_err(Error::from).and_then(print_hosts)
        }
        GetconfCommand::StorageContainerManagers => {
            scm_nodes(config).map_err(Error::from).and_then(print_hosts)
        }
        GetconfCommand::List { describe, json } if *describe || *json => {
            let (value, text) = describe_keys(config);
            output::either(*json, value, text)
        }
        GetconfCommand::List { .. } => config
            .iter()
            .try_for_each(|(key, value)| output::line(format_args!("{key}={value}"))),
    };
    match printed {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_closed_output(&error) => ExitCode::from(FAILED),
        Err(error) => {
            report!("{}", describe(&error));
            ExitCode::from(FAILED)
        }
    }
}

/// Returns all keys with their values and descriptions, as JSON and as text.
fn describe_keys(config: &Config) -> (Value, String) {
    let mut values = BTreeMap::<&str, Option<&str>>::new();
    values.extend(KEYS.iter().map(|spec| (spec.name, None)));
    values.extend(config.iter().map(|(key, value)| (key, Some(value))));
    let (mut objects, mut paragraphs) = (Vec::new(), Vec::new());
    for (key, value) in values {
        let doc = keys::spec(key).map(|spec| spec.doc);
        objects.push(json!({ "key": key, "value": value, "description": doc }));
        let comment = doc.map(|doc| format!("# {doc}\n")).unwrap_or_default();
        paragraphs.push(match value {
            Some(value) => format!("{comment}{key}={value}"),
            None => format!("{comment}# {key} is not set."),
        });
    }
    (Value::Array(objects), paragraphs.join("\n\n"))
}

fn print_hosts(nodes: Vec<ServiceNode>) -> Result<()> {
    let hosts: Vec<_> = nodes.into_iter().map(|node| node.address.host).collect();
    output::line(hosts.join(" "))
}

/// Writes [`TEMPLATE`] to `dir`, unless the directory has a configuration.
pub(crate) fn generate(dir: &Path) -> Result<()> {
    let created = File::create_new(dir.join("ozone-site.xml"));
    let dir = dir.display();
    match created.and_then(|mut file| file.write_all(TEMPLATE.as_bytes())) {
        Ok(()) => output::line(format_args!("ozone-site.xml has been generated at {dir}")),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => output::line(format_args!(
            "ozone-site.xml already exists at {dir} and will not be overwritten"
        )),
        Err(error) => bail!("cannot write {dir}/ozone-site.xml: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_described_with_and_without_a_value() {
        let config = Config::from_pairs([("ozone.rack", "/rack1")]).unwrap();
        let (value, text) = describe_keys(&config);
        assert_eq!(value.as_array().unwrap().len(), KEYS.len());
        let doc = keys::spec("ozone.rack").unwrap().doc;
        assert!(text.contains(&format!("# {doc}\nozone.rack=/rack1\n")));
        assert!(text.contains("# ozone.backup.remote is not set."));
    }
}
