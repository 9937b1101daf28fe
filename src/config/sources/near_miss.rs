//! Recognizes an unknown environment variable that was meant to be a security setting. Ignoring it would start a
//! node without the protection that the operator expects.

use clap::Command;
use rs_registry_support::input::typo_count;

use super::layer::{ENV_PREFIX, env_var_name};

/// The help heading of the settings to protect.
const SECURITY_HEADING: &str = "Security";
/// What operators write in place of a setting's `FILE` suffix.
const FILE_SUFFIXES: [&str; 4] = ["", "FILE", "PATH", "FILEPATH"];

/// Returns the security variable that the unknown variable `name` resembles most.
pub(super) fn intended_security_variable(name: &str, settings: &Command) -> Option<String> {
    let name = normalize(name);
    let security_settings =
        settings.get_arguments().filter(|setting| setting.get_help_heading() == Some(SECURITY_HEADING));
    let variables = security_settings.map(|setting| env_var_name(setting.get_id().as_str()));
    let candidates =
        variables.filter_map(|variable| Some((distance(&name, &normalize(&variable))?, variable)));
    candidates.min().map(|(_, variable)| variable)
}

/// `None` if the names are unrelated.
fn distance(name: &str, known: &str) -> Option<usize> {
    let suffix = known.strip_suffix("FILE").and_then(|stem| name.strip_prefix(stem));
    if suffix.is_some_and(|suffix| FILE_SUFFIXES.contains(&suffix)) {
        return Some(0);
    }
    typo_count(name, known)
}

/// Removes the separators, and the prefix, which would make all names similar.
fn normalize(variable: &str) -> String {
    let variable = variable.to_ascii_uppercase();
    variable.trim_start_matches(ENV_PREFIX).chars().filter(char::is_ascii_alphanumeric).collect()
}
