//! Finds placeholder hosts, such as those that `config from-eureka` writes for the operator to replace.

use super::EffectiveSetting;

/// The settings whose values are lists of addresses or URLs that nodes connect to.
const ADDRESS_KEYS: [&str; 8] = [
    "peer_addr",
    "initial_cluster",
    "additional_members",
    "http_advertise",
    "initial_registry",
    "eureka_peer",
    "webhook",
    "otlp_endpoint",
];

impl EffectiveSetting {
    /// The hosts in this setting that are in the reserved domain `.invalid`, and so never resolve (RFC 6761).
    pub fn placeholder_hosts(&self) -> Vec<&str> {
        let value = self.value.as_deref().filter(|_| ADDRESS_KEYS.contains(&self.key.as_str()));
        // Unless it is a URL, initial_registry names a file.
        let value = value.filter(|value| self.key != "initial_registry" || value.contains("://"));
        let hosts = value.unwrap_or_default().split([',', '|', ' ']).filter_map(|entry| {
            let (_, address) = entry.split_once("://").or(entry.split_once('=')).unwrap_or(("", entry));
            address.split('/').next()?.rsplit('@').next()?.split(':').next()
        });
        hosts.filter(|host| host.trim_end_matches('.').to_ascii_lowercase().ends_with(".invalid")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_only_hosts_in_the_invalid_domain() {
        for (key, value, expected) in [
            ("initial_cluster", "1=a:1,2=b.invalid:1,3=C.INVALID.:1", &["b.invalid", "C.INVALID."][..]),
            ("peer_addr", "this-server.invalid:9761", &["this-server.invalid"]),
            ("eureka_peer", "http://a/eureka,https://b.invalid/eureka", &["b.invalid"]),
            ("initial_registry", "http://a.invalid:8761/eureka", &["a.invalid"]),
            ("initial_registry", "apps.invalid", &[]),
            ("peer_addr", "a.invalid.example:9761", &[]),
            ("eureka_peer", "http://a/b.invalid", &[]),
            ("data_dir", "data.invalid", &[]),
        ] {
            let setting = EffectiveSetting { key: key.into(), value: Some(value.into()), origin: None };
            assert_eq!(setting.placeholder_hosts(), expected, "{key} = {value}");
        }
    }
}
