//! Settings passed as command-line flags.

use std::collections::BTreeMap;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::setting_names::settings;
use super::value_syntax::ValueSyntax;
use crate::config::Config;

/// Raw values of the flags on the command line. Add to a clap command with `#[command(flatten)]`.
#[derive(Debug, Clone, Default)]
pub struct ConfigFlags {
    pub(super) values: BTreeMap<String, String>,
}

impl ConfigFlags {
    /// Builds flags from `(setting key, raw value)` pairs.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self { values: pairs.into_iter().map(|(key, text)| (key.to_owned(), text.to_owned())).collect() }
    }
}

/// Implemented by hand: the derive would require flags that can also come from the environment or the config
/// file, and its defaults would override both.
impl Args for ConfigFlags {
    fn augment_args(command: Command) -> Command {
        let settings = settings();
        let command = Config::augment_args(command);
        settings.get_arguments().fold(command, |command, setting| {
            let syntax = ValueSyntax::of(setting);
            command.mut_arg(setting.get_id().as_str(), |flag| syntax.configure_flag(flag.required(false)))
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ConfigFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for key in settings().get_arguments().map(|setting| setting.get_id().as_str()) {
            if matches.value_source(key) != Some(ValueSource::CommandLine) {
                continue;
            }
            for value in matches.get_raw(key).into_iter().flatten() {
                let text =
                    value.to_str().ok_or_else(|| clap::Error::new(clap::error::ErrorKind::InvalidUtf8))?;
                self.values.insert(key.to_owned(), text.to_owned());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_clap_defaults() {
        let matches = ConfigFlags::augment_args(Command::new("serve"))
            .try_get_matches_from(["serve", "--node-id", "7", "--log-format=json"])
            .expect("valid flags");
        let flags = ConfigFlags::from_arg_matches(&matches).expect("flags");
        let values: Vec<_> = flags.values.into_iter().collect();
        assert_eq!(values, [("log_format".into(), "json".into()), ("node_id".into(), "7".into())]);
    }
}
