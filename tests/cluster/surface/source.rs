//! Names that the source code implies: serde keys, which include the configuration keys, and log targets.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use proc_macro2::{TokenStream, TokenTree};
use syn::ext::IdentExt as _;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Fields, Ident, Item, Lit, LitStr, Meta};

use super::{Names, ROOT, Snapshot};

/// The root directory of each crate, with its name.
const CRATES: [(&str, &str); 5] = [
    ("src", "rs_registry"),
    ("crates/api/src", "rs_registry_api"),
    ("crates/core/src", "rs_registry_core"),
    ("crates/support/src", "rs_registry_support"),
    ("crates/client-cli/src", "rs_registry_client_cli"),
];
const LOG_MACROS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

/// Walks the module tree of the crates, skipping test-only code.
#[derive(Default)]
struct Scanner {
    module_path: Vec<String>,
    /// The keys of each serde type and `json!` object, sorted and joined by spaces.
    key_sets: Names,
    /// Pairs of log target and field. A target may be the name of a constant.
    log_fields: BTreeSet<(String, Option<String>)>,
    string_constants: BTreeMap<String, String>,
}

impl Scanner {
    fn scan() -> Self {
        let mut scanner = Self::default();
        for (_, name) in CRATES {
            scanner.module_path = vec![name.to_owned()];
            scanner.scan_module_file();
        }
        scanner
    }

    fn scan_module_file(&mut self) {
        let (root, _) = CRATES.iter().find(|(_, name)| *name == self.module_path[0]).unwrap();
        let base =
            self.module_path[1..].iter().fold(Path::new(ROOT).join(root), |path, name| path.join(name));
        let candidates = [base.join("lib.rs"), base.join("mod.rs"), base.with_extension("rs")];
        let path = candidates.iter().find(|path| path.exists()).expect("every module has a file");
        self.visit_file(&syn::parse_file(&fs::read_to_string(path).unwrap()).unwrap());
    }

    /// Scans a macro call and the calls nested in it, such as those in the arms of `select!`.
    fn scan_macro(&mut self, name: &str, tokens: TokenStream) {
        if name == "json" {
            return self.add_json_object(tokens);
        }
        if LOG_MACROS.contains(&name) {
            return self.add_log_event(tokens);
        }
        let tokens = Vec::from_iter(tokens);
        for (index, token) in tokens.iter().enumerate() {
            let TokenTree::Group(group) = token else { continue };
            match &tokens[..index] {
                [.., name, bang] if bang.to_string() == "!" => {
                    self.scan_macro(&name.to_string(), group.stream())
                }
                _ => self.scan_macro("", group.stream()),
            }
        }
    }

    fn add_key_set(&mut self, keys: Names) {
        if !keys.is_empty() {
            self.key_sets.insert(Vec::from_iter(keys).join(" "));
        }
    }

    fn add_fields(&mut self, fields: &Fields) {
        let keys = fields.iter().flat_map(|field| serde_keys(field.ident.as_ref(), &field.attrs));
        self.add_key_set(keys.collect());
    }

    fn add_json_object(&mut self, tokens: TokenStream) {
        let mut keys = Names::new();
        for entry in split_at_commas(tokens) {
            if let [key, colon, ..] = entry.as_slice()
                && colon.to_string() == ":"
            {
                keys.extend(string_value(key));
            }
            for token in entry {
                if let TokenTree::Group(group) = token {
                    self.add_json_object(group.stream());
                }
            }
        }
        self.add_key_set(keys);
    }

    fn add_log_event(&mut self, tokens: TokenStream) {
        let mut target = self.module_path.join("::");
        for argument in split_at_commas(tokens) {
            match argument.as_slice() {
                [name, colon, .., value] if format!("{name}{colon}") == "target:" => {
                    target = string_value(value).unwrap_or_else(|| value.to_string());
                }
                // Only format arguments follow the message.
                [TokenTree::Literal(_)] => break,
                _ => {
                    let text: String = argument.iter().map(ToString::to_string).collect();
                    let field = text.split('=').next().unwrap().trim_start_matches(['%', '?']);
                    self.log_fields.insert((target.clone(), Some(field.replace('"', ""))));
                }
            }
        }
        self.log_fields.insert((target, None));
    }
}

impl Visit<'_> for Scanner {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Mod(module) if is_test_only(&module.attrs) => {}
            Item::Mod(module) => {
                self.module_path.push(module.ident.to_string());
                match module.content {
                    Some(_) => visit::visit_item_mod(self, module),
                    None => self.scan_module_file(),
                }
                self.module_path.pop();
            }
            Item::Struct(item) if derives_serde(&item.attrs) => self.add_fields(&item.fields),
            Item::Enum(item) if derives_serde(&item.attrs) => {
                let variants = item.variants.iter();
                variants.clone().for_each(|variant| self.add_fields(&variant.fields));
                if !serde_options(&item.attrs).contains_key("untagged") {
                    let keys = variants.flat_map(|variant| serde_keys(Some(&variant.ident), &variant.attrs));
                    self.add_key_set(keys.collect());
                }
            }
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_item_const(&mut self, item: &syn::ItemConst) {
        if let Expr::Lit(syn::ExprLit { lit: Lit::Str(value), .. }) = &*item.expr {
            self.string_constants.insert(item.ident.to_string(), value.value());
        }
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        let name = call.path.segments.last().unwrap().ident.to_string();
        self.scan_macro(&name, call.tokens.clone());
    }
}

fn split_at_commas(tokens: TokenStream) -> Vec<Vec<TokenTree>> {
    let tokens = Vec::from_iter(tokens);
    let parts = tokens.split(|token| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ','));
    parts.filter(|part| !part.is_empty()).map(<[_]>::to_vec).collect()
}

fn string_value(token: &TokenTree) -> Option<String> {
    syn::parse2::<LitStr>(token.clone().into()).ok().map(|literal| literal.value())
}

/// The comma-separated arguments of all attributes called `name`.
fn arguments(attributes: &[Attribute], name: &str) -> Vec<Vec<TokenTree>> {
    let lists = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::List(list) if list.path.is_ident(name) => Some(list.tokens.clone()),
        _ => None,
    });
    lists.flat_map(split_at_commas).collect()
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    arguments(attributes, "cfg").concat().iter().any(|token| token.to_string() == "test")
}

fn derives_serde(attributes: &[Attribute]) -> bool {
    let derives = arguments(attributes, "derive").concat();
    derives.iter().any(|name| matches!(name.to_string().as_str(), "Serialize" | "Deserialize"))
}

fn serde_options(attributes: &[Attribute]) -> BTreeMap<String, Option<String>> {
    let options = arguments(attributes, "serde").into_iter();
    options.map(|option| (option[0].to_string(), option.get(2).and_then(string_value))).collect()
}

/// The key of a field or variant before `rename_all` is applied, and its alias.
fn serde_keys(ident: Option<&Ident>, attributes: &[Attribute]) -> Vec<String> {
    let mut options = serde_options(attributes);
    if options.contains_key("skip") || options.contains_key("flatten") {
        return Vec::new();
    }
    let key = options.remove("rename").flatten().or_else(|| ident.map(|ident| ident.unraw().to_string()));
    key.into_iter().chain(options.remove("alias").flatten()).collect()
}

/// Type names are internal, so each recorded set of keys only has to be part of some current type.
#[test]
fn json_and_configuration_keys() {
    let current = Scanner::scan().key_sets;
    let is_subset = |keys: &str, of: &str| keys.split(' ').all(|key| of.split(' ').any(|other| other == key));
    let snapshot = Snapshot::load("serde_keys");
    let result = snapshot.check_none_removed(|keys| current.iter().any(|other| is_subset(keys, other)));
    result.unwrap_or_else(|error| panic!("{error}"));
    snapshot.assert_all_recorded(&current);
}

#[test]
fn log_targets_and_fields() {
    let scanner = Scanner::scan();
    let names = scanner.log_fields.iter().map(|(target, field)| {
        let target = scanner.string_constants.get(target).unwrap_or(target);
        field.as_ref().map_or_else(|| target.clone(), |field| format!("{target} {field}"))
    });
    Snapshot::load("log_fields").assert_matches(&names.collect());
}
