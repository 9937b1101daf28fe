//! Maps setting keys to flag names, environment variable names and help text.

use clap::{Args, Command};

use crate::config::Config;

pub(crate) const ENV_PREFIX: &str = "RS_REGISTRY_";

/// A clap command that describes every setting: name, help and default.
pub(crate) fn settings() -> Command {
    Config::augment_args(Command::new("settings"))
}

/// The setting's one-line help text.
pub(crate) fn help(key: &str, settings: &Command) -> String {
    let help = settings.get_arguments().find(|setting| setting.get_id() == key).and_then(|s| s.get_help());
    help.map(|help| help.to_string()).unwrap_or_default()
}

/// The setting's flag name, without the leading `--`.
pub(crate) fn flag_name(key: &str) -> String {
    key.replace('_', "-")
}

pub(crate) fn env_var_name(key: &str) -> String {
    format!("{ENV_PREFIX}{}", key.to_ascii_uppercase())
}
