//! Finds the files that a configuration or an auth file names.

use std::path::{Path, PathBuf};

use toml_edit::visit_mut::{VisitMut, visit_table_like_kv_mut};
use toml_edit::{DocumentMut, Item, KeyMut, Table, Value};

use super::STATE_DIR;
use crate::config::CONFIG_DIR_PREFIX;

/// Where the service finds the file that a setting names. `dir` holds the file with that setting.
pub(super) fn resolve(setting: &str, dir: &Path) -> PathBuf {
    let setting = setting.trim();
    let path = match setting.strip_prefix("~/") {
        Some(relative) => Path::new(STATE_DIR).join(relative),
        None => dir.join(setting.strip_prefix(CONFIG_DIR_PREFIX).unwrap_or(setting)),
    };
    path.components().collect()
}

/// The files that a table and its subtables name.
pub(super) fn named_files(table: &Table, dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut collector = FileSettings(|setting: &str| {
        files.push(resolve(setting, dir));
        None
    });
    collector.visit_table_mut(&mut table.clone());
    files
}

/// Replaces the path in each setting that names a file.
pub(super) fn replace_paths(document: &mut DocumentMut, replace: impl Fn(&str) -> PathBuf) {
    FileSettings(|setting: &str| Some(replace(setting))).visit_document_mut(document);
}

struct FileSettings<F>(F);

impl<F: FnMut(&str) -> Option<PathBuf>> VisitMut for FileSettings<F> {
    fn visit_table_like_kv_mut(&mut self, key: KeyMut<'_>, item: &mut Item) {
        // Its keys are the names of a token's claims.
        if key.get() == "claims" {
            return;
        }
        let Some(Value::String(setting)) = item.as_value_mut() else {
            return visit_table_like_kv_mut(self, key, item);
        };
        let is_saved_registry = key.get() == "initial_registry" && !setting.value().contains("://");
        if !key.get().ends_with("_file") && !is_saved_registry {
            return;
        }
        if let Some(path) = (self.0)(setting.value()) {
            let decor = setting.decor().clone();
            *setting = toml_edit::Formatted::new(path.to_string_lossy().into_owned());
            *setting.decor_mut() = decor;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_found_in_every_form_of_table() {
        let document: DocumentMut = r#"
            auth_file = "{config_dir}/auth.toml"
            initial_registry = "http://eureka/eureka"
            eureka_peer = [{ url = "http://a", token_file = "~/token" }]
            [[webhook]]
            secret_file = "./hook.secret"
            ca_file = "/etc/ssl/ca.pem"
            claims = { some_file = "value" }
        "#
        .parse()
        .unwrap();
        let expected =
            ["/dir/auth.toml", "/var/lib/rs-registry/token", "/dir/hook.secret", "/etc/ssl/ca.pem"];
        assert_eq!(named_files(&document, Path::new("/dir")), expected.map(PathBuf::from));
    }
}
