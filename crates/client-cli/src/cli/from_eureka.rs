//! `config from-eureka`: prints the rs-registry equivalent of a Eureka server's configuration.

use std::path::PathBuf;

use clap::Args;
use rs_registry_core::registry::MAX_EUREKA_PEERS;
use rs_registry_support::input::integer_in_range;
use serde_json::json;

use super::output::OutputArgs;
use super::{print, print_to_stderr};
use crate::spring::{self, Environment};
use crate::translate::{NodeAddress, Options, translate};

/// Translate a Eureka server's application.yml or .properties into a config file
///
/// Carries over the port, context path, peers, basic auth, TLS, client certificates, JWT validation and
/// self-preservation, and lists every other Eureka key with a reason. Placeholders are resolved from the files and from
/// environment variables. Passwords are never printed. The config file goes to stdout, and the remaining manual steps to stderr.
#[derive(Debug, Args)]
pub struct FromEurekaArgs {
    /// Spring configuration files; later files override earlier ones
    ///
    /// For each active profile, files such as application-PROFILE.yml in the same directory are read too.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,

    /// Spring profiles to activate [default: spring.profiles.active]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    profile: Vec<String>,

    /// Run the nodes on these hosts, replicating with the Eureka servers [default: replace the servers in place]
    #[arg(long, value_name = "HOST[:PORT],…", value_delimiter = ',')]
    nodes: Vec<NodeAddress>,

    /// Print the config file of this node [default: the one that replaces this server, or 1 with --nodes]
    #[arg(long, value_name = "N", value_parser = integer_in_range::<usize>(1..=MAX_EUREKA_PEERS))]
    node_id: Option<usize>,

    /// Let the node listen without TLS or authentication if the files configure none; only for a trusted network
    #[arg(long)]
    insecure: bool,

    #[command(flatten)]
    output: OutputArgs,
}

/// Fails if the files cannot be read or translated.
pub fn run(args: &FromEurekaArgs, is_valid_base_path: fn(&str) -> bool) -> anyhow::Result<()> {
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let profiles = args.profile.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty());
    let config = spring::load(&args.files, &profiles.collect::<Vec<_>>(), &Environment::new(variables))?;
    let options = Options {
        nodes: &args.nodes,
        node_id: args.node_id,
        allows_insecure: args.insecure,
        is_valid_base_path,
    };
    let output = translate(&config, &options)?;
    if args.output.is_json() {
        return args
            .output
            .print_if_json(&json!({"config": output.toml, "todos": output.todos, "steps": output.steps}));
    }
    print(&output.toml)?;
    for todo in &output.todos {
        print_to_stderr(&format!("TODO: {todo}"));
    }
    output.steps.iter().for_each(|step| print_to_stderr(step));
    Ok(())
}
