//! Recognizes an unknown environment variable that was meant to be a security setting. Ignoring it would start a
//! node without the protection that the operator expects.

use clap::Command;
use rs_registry_support::input::is_misspelling;

use super::layer::{ENV_PREFIX, env_var_name};

/// The help heading of the settings to protect.
const SECURITY_HEADING: &str = "Security";
/// What operators write in place of a setting's `FILE` suffix.
const FILE_SUFFIXES: [&str; 4] = ["", "FILE", "PATH", "FILEPATH"];

/// Returns the security variable that the unknown variable `name` resembles.
pub(super) fn intended_security_variable(name: &str, settings: &Command) -> Option<String> {
    let name = normalize(name);
    let security_settings =
        settings.get_arguments().filter(|setting| setting.get_help_heading() == Some(SECURITY_HEADING));
    let mut variables = security_settings.map(|setting| env_var_name(setting.get_id().as_str()));
    variables.find(|variable| resembles(&name, &normalize(variable)))
}

fn resembles(name: &str, known: &str) -> bool {
    let suffix = known.strip_suffix("FILE").and_then(|stem| name.strip_prefix(stem));
    suffix.is_some_and(|suffix| FILE_SUFFIXES.contains(&suffix)) || is_misspelling(name, known)
}

/// Removes the separators, and the prefix, which would make all names similar.
fn normalize(variable: &str) -> String {
    let variable = variable.to_ascii_uppercase();
    variable.trim_start_matches(ENV_PREFIX).chars().filter(char::is_ascii_alphanumeric).collect()
}
