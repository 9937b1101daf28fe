//! Generates valid and invalid `dataCenterInfo` values as clients send them.

use proptest::prelude::*;
use proptest::sample::select;

use super::target::Target;
use super::text::{Scalar, element_name, quoted, text, texts};

const DEFAULT_CLASS: &str = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo";
const MY_CLASS: &str = "com.netflix.appinfo.MyDataCenterInfo";
const AMAZON_CLASS: &str = "com.netflix.appinfo.AmazonInfo";

#[derive(Debug, Clone)]
pub struct DataCenter {
    form: DataCenterForm,
    /// Amazon instance metadata.
    pairs: Vec<(&'static str, Scalar)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DataCenterForm {
    MyOwn,
    /// The form that fargo sends.
    MyOwnWithOwnClass,
    Netflix,
    Amazon,
    /// The Amazon class with a different name. The class takes precedence.
    AmazonMisnamed,
    AmazonWithoutMetadata,
    MetadataBeforeName,
    Nameless,
    Classless,
    UnknownClass,
    UnknownName,
    WithMetadata,
    Null,
}

impl DataCenter {
    pub fn valid() -> Self {
        Self { form: DataCenterForm::MyOwn, pairs: Vec::new() }
    }

    /// Whether a Eureka server rejects this in JSON, at least when other fields follow.
    pub fn needs_lenient_parser(&self) -> bool {
        matches!(self.form, DataCenterForm::MetadataBeforeName | DataCenterForm::Classless)
    }

    /// Whether a Eureka server that parses this as JSON drops the next field.
    pub fn drops_next_field(&self, target: Target) -> bool {
        self.form(target) == DataCenterForm::AmazonWithoutMetadata
    }

    /// Whether this is valid in JSON.
    pub fn is_valid_json(&self) -> bool {
        !matches!(
            self.form,
            DataCenterForm::AmazonWithoutMetadata
                | DataCenterForm::UnknownClass
                | DataCenterForm::UnknownName
                | DataCenterForm::WithMetadata
        )
    }

    pub fn json(&self, target: Target) -> String {
        let (class, name, with_metadata) = match self.form(target) {
            DataCenterForm::MyOwn => (Some(DEFAULT_CLASS), Some("MyOwn"), false),
            DataCenterForm::MyOwnWithOwnClass => (Some(MY_CLASS), Some("MyOwn"), false),
            DataCenterForm::Netflix => (Some(DEFAULT_CLASS), Some("Netflix"), false),
            DataCenterForm::Amazon | DataCenterForm::MetadataBeforeName => {
                (Some(AMAZON_CLASS), Some("Amazon"), true)
            }
            DataCenterForm::AmazonMisnamed => (Some(AMAZON_CLASS), Some("Other"), true),
            DataCenterForm::AmazonWithoutMetadata => (Some(AMAZON_CLASS), Some("Amazon"), false),
            DataCenterForm::Nameless => (Some(DEFAULT_CLASS), None, false),
            DataCenterForm::Classless => (None, Some("MyOwn"), false),
            DataCenterForm::UnknownClass => (Some("com.example.Cloud"), Some("MyOwn"), false),
            DataCenterForm::UnknownName => (Some(DEFAULT_CLASS), Some("myown"), false),
            DataCenterForm::WithMetadata => (Some(DEFAULT_CLASS), Some("MyOwn"), true),
            DataCenterForm::Null => return "null".to_owned(),
        };
        let mut members = Vec::new();
        members.extend(class.map(|class| format!("\"@class\":{}", quoted(class))));
        members.extend(name.map(|name| format!("\"name\":{}", quoted(name))));
        if with_metadata {
            let pairs = self.pairs(target).into_iter();
            let pairs: Vec<String> =
                pairs.map(|(key, value)| format!("{}:{}", quoted(key), value.json())).collect();
            members.push(format!("\"metadata\":{{{}}}", pairs.join(",")));
        }
        if self.form(target) == DataCenterForm::MetadataBeforeName {
            members.reverse();
        }
        format!("{{{}}}", members.join(","))
    }

    pub fn xml(&self, target: Target) -> String {
        let (class, name, with_metadata) = match self.form(target) {
            DataCenterForm::MyOwn => (DEFAULT_CLASS, Some("MyOwn"), false),
            DataCenterForm::MyOwnWithOwnClass => (MY_CLASS, Some("MyOwn"), false),
            DataCenterForm::Netflix => (DEFAULT_CLASS, Some("Netflix"), false),
            DataCenterForm::Amazon | DataCenterForm::MetadataBeforeName => {
                (AMAZON_CLASS, Some("Amazon"), true)
            }
            DataCenterForm::AmazonMisnamed => (DEFAULT_CLASS, Some("AMAZON"), true),
            DataCenterForm::AmazonWithoutMetadata => (AMAZON_CLASS, Some("Amazon"), false),
            DataCenterForm::Nameless => (DEFAULT_CLASS, None, false),
            DataCenterForm::Classless => ("", Some("MyOwn"), false),
            DataCenterForm::UnknownClass => ("com.example.Cloud", Some("MyOwn"), false),
            DataCenterForm::UnknownName => (DEFAULT_CLASS, Some("myown"), false),
            DataCenterForm::WithMetadata => (DEFAULT_CLASS, Some("MyOwn"), true),
            DataCenterForm::Null => return String::new(),
        };
        let class = if class.is_empty() { String::new() } else { format!(" class=\"{class}\"") };
        let mut children = Vec::new();
        children.extend(name.map(|name| format!("<name>{name}</name>")));
        if with_metadata {
            let pairs = self.pairs(target).into_iter();
            let pairs = pairs.filter_map(|(key, value)| Some((element_name(key), value.xml()?)));
            let pairs: String = pairs.map(|(name, value)| format!("<{name}>{value}</{name}>")).collect();
            children.push(format!("<metadata>{pairs}</metadata>"));
        }
        if self.form(target) == DataCenterForm::MetadataBeforeName {
            children.reverse();
        }
        format!("<dataCenterInfo{class}>{}</dataCenterInfo>", children.concat())
    }

    /// Returns the effective form: `Amazon` if the target stores its ID in the Amazon metadata.
    fn form(&self, target: Target) -> DataCenterForm {
        if target.amazon_id().is_some() { DataCenterForm::Amazon } else { self.form }
    }

    fn pairs(&self, target: Target) -> Vec<(&'static str, Scalar)> {
        let mut pairs = self.pairs.clone();
        if let Some(id) = target.amazon_id() {
            pairs.retain(|(key, _)| *key != "instance-id");
            pairs.push(("instance-id", text(&id)));
        }
        pairs
    }
}

pub fn data_centers() -> impl Strategy<Value = DataCenter> {
    let form = prop_oneof![
        16 => Just(DataCenterForm::MyOwn),
        2 => select(vec![DataCenterForm::MyOwnWithOwnClass, DataCenterForm::Netflix]),
        4 => select(vec![DataCenterForm::Amazon, DataCenterForm::Amazon, DataCenterForm::AmazonMisnamed, DataCenterForm::MetadataBeforeName]),
        1 => Just(DataCenterForm::AmazonWithoutMetadata),
        5 => select(vec![
            DataCenterForm::Nameless,
            DataCenterForm::Classless,
            DataCenterForm::UnknownClass,
            DataCenterForm::UnknownName,
            DataCenterForm::WithMetadata,
            DataCenterForm::Null,
        ]),
    ];
    let keys =
        select(vec!["ami-id", "availability-zone", "public-hostname", "local-ipv4", "vpc-id", "x_y z"]);
    let pair = (keys, texts());
    (form, proptest::collection::btree_map(pair.0, pair.1, 0..4)).prop_map(|(form, pairs)| {
        // Skip empty metadata, which rs-registry accepts and Eureka rejects.
        let form = if form == DataCenterForm::WithMetadata && pairs.is_empty() {
            DataCenterForm::MyOwn
        } else {
            form
        };
        DataCenter { form, pairs: pairs.into_iter().collect() }
    })
}
