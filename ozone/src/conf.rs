//! `ozone getconf` and `ozone genconf`.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Error, Result, anyhow, bail};
use clap::{Args, Subcommand};
use ozone_common::config::{Config, ServiceNode, om_nodes, scm_nodes};

use crate::error::{FAILED, describe};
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
    List,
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
        GetconfCommand::List => config
            .iter()
            .try_for_each(|(key, value)| output::line(format_args!("{key}={value}"))),
    };
    match printed {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}", describe(&error));
            ExitCode::from(FAILED)
        }
    }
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
