//! The nodes' configurations, and changes to their membership.
//!
//! The `node.toml` files are the only record of the cluster, so an operator's edits count. Two rules prevent a second
//! cluster: a later node never bootstraps, and neither does a founder once another founder has left. The directory of
//! a node that has left moves to `retired/ID-HOST`, which also keeps its ID from being reused.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use toml_edit::{Array, DocumentMut, Item, Table, value};

use super::files::{FileChanges, read_toml};
use super::{CLIENT_PORT, CONFIG_FILE, HostName, INSTALLED_CONFIG_DIR, PEER_PORT};
use crate::config::{CONFIG_DIR_PREFIX, Config, ConfigFlags};

pub(super) const RETIRED_DIR: &str = "retired";
const TEMPLATE: &str = include_str!("../../deploy/systemd/node.toml");
/// Settings that a new node must not copy from another one.
const OWN_SETTINGS: [&str; 5] = ["join", "auto_join", "replaces", "http_advertise", "initial_registry"];

struct Member {
    host: HostName,
    peer_addr: String,
    /// The founders, if this node may bootstrap with them.
    founders: Option<Vec<u64>>,
    document: DocumentMut,
}

pub(super) struct Membership {
    out: PathBuf,
    members: BTreeMap<u64, Member>,
    highest_id: u64,
}

/// The hosts that have a node's directory in `out`, sorted.
pub(super) fn existing_hosts(out: &Path) -> anyhow::Result<Vec<HostName>> {
    let mut names = entry_names(out)?;
    names.retain(|name| out.join(name).join(CONFIG_FILE).exists());
    Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
}

pub(super) fn entry_names(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    if dir.exists() {
        for entry in fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))? {
            names.extend(entry?.file_name().into_string());
        }
    }
    names.sort();
    Ok(names)
}

pub(super) fn load_config(node_dir: &Path) -> anyhow::Result<Config> {
    load_config_file(&node_dir.join(CONFIG_FILE))
}

pub(super) fn load_config_file(file: &Path) -> anyhow::Result<Config> {
    let config = Config::load(&ConfigFlags::default(), Some(file), [])?;
    if config.uses_single_node_defaults && config.auth_file.is_none() {
        bail!("{} is empty or incomplete: it has no node_id; restore it from a copy", file.display());
    }
    Ok(config)
}

impl Membership {
    /// A new cluster. Unless `runs_in_place`, its paths are those of an installed node.
    pub(super) fn bootstrap(out: &Path, hosts: &[HostName], runs_in_place: bool) -> anyhow::Result<Self> {
        let mut template: DocumentMut = TEMPLATE.parse()?;
        if runs_in_place {
            template = TEMPLATE
                .replace(&format!("\"{INSTALLED_CONFIG_DIR}/"), &format!("\"{CONFIG_DIR_PREFIX}"))
                .parse()?;
            template["data_dir"] = value(format!("{CONFIG_DIR_PREFIX}data"));
        }
        let ids: Vec<u64> = (1..).take(hosts.len()).collect();
        let mut membership = Self { out: out.to_owned(), members: BTreeMap::new(), highest_id: 0 };
        for host in hosts {
            membership.insert(host, template.clone(), Some(ids.clone()), PEER_PORT)?;
        }
        Ok(membership)
    }

    /// Fails unless the directories account for every node that they list.
    pub(super) fn load(out: &Path) -> anyhow::Result<Self> {
        let retired = entry_names(&out.join(RETIRED_DIR))?;
        let retired_ids: Vec<u64> =
            retired.iter().filter_map(|name| name.split('-').next()?.parse().ok()).collect();
        let mut members: BTreeMap<u64, Member> = BTreeMap::new();
        let mut listed = BTreeMap::new();
        for host in existing_hosts(out)? {
            let dir = out.join(host.as_str());
            let config = load_config(&dir)?;
            if let Some(other) = members.get(&config.node_id) {
                bail!(
                    "{} and {host} are both node {}; move the directory of the one that is not a member out of {}",
                    other.host,
                    config.node_id,
                    out.display()
                );
            }
            listed.extend(config.known_members().map(|(id, addr)| (*id, addr.clone())));
            let founders =
                (!config.joins_existing_cluster()).then(|| config.initial_cluster.keys().copied().collect());
            let document = read_toml(&dir.join(CONFIG_FILE))?;
            members.insert(
                config.node_id,
                Member { host, peer_addr: config.peer_addr.to_string(), founders, document },
            );
        }
        listed.retain(|id, _| !members.contains_key(id) && !retired_ids.contains(id));
        if let Some((id, addr)) = listed.first_key_value() {
            bail!(
                "node {id} at {addr} has no directory in {}; copy it back, or, if that node has left the cluster, create \
                 the empty directory {RETIRED_DIR}/{id} there",
                out.display()
            );
        }
        let highest_id = members.keys().chain(&retired_ids).max().copied().unwrap_or(0);
        Ok(Self { out: out.to_owned(), members, highest_id })
    }

    pub(super) fn hosts(&self) -> Vec<HostName> {
        self.members.values().map(|member| member.host.clone()).collect()
    }

    /// Adds a node with the settings of the first member, and returns its ID.
    pub(super) fn add(&mut self, host: &HostName, replaces: Option<u64>) -> anyhow::Result<u64> {
        let model = self.members.values().next().context("a new node needs a member to join")?;
        model.require_cluster_settings()?;
        let mut document = model.document.clone();
        for key in OWN_SETTINGS {
            document.remove(key);
        }
        match replaces {
            Some(id) => document["replaces"] = value(i64::try_from(id)?),
            None => document["auto_join"] = value(true),
        }
        self.insert(host, document, None, peer_port(model))
    }

    fn insert(
        &mut self,
        host: &HostName,
        mut document: DocumentMut,
        founders: Option<Vec<u64>>,
        port: u16,
    ) -> anyhow::Result<u64> {
        self.check_new_host(host)?;
        self.highest_id += 1;
        document["node_id"] = value(i64::try_from(self.highest_id)?);
        let mut member = Member { host: host.clone(), peer_addr: String::new(), founders, document };
        member.set_host(host, port);
        self.members.insert(self.highest_id, member);
        Ok(self.highest_id)
    }

    fn check_new_host(&self, host: &HostName) -> anyhow::Result<()> {
        for (id, member) in &self.members {
            if member.host == *host {
                bail!("{host} is already node {id}; each node needs its own host");
            }
            if member.host.loopback_ip().is_some() != host.loopback_ip().is_some() {
                bail!(
                    "{} and {host} cannot reach each other; use loopback addresses for all nodes or for none",
                    member.host
                );
            }
        }
        Ok(())
    }

    /// Returns the node's ID.
    pub(super) fn retire(&mut self, host: &HostName, changes: &mut FileChanges) -> anyhow::Result<u64> {
        let (id, member) = self.take(host)?;
        if self.members.is_empty() {
            bail!(
                "{host} is the last node; restore a backup on it, or create a new cluster in another directory"
            );
        }
        let retired = self.out.join(RETIRED_DIR).join(format!("{id}-{}", member.host));
        changes.rename(self.out.join(member.host.as_str()), retired);
        Ok(id)
    }

    /// Returns the node's ID, which it keeps.
    pub(super) fn rename(
        &mut self,
        from: &HostName,
        to: &HostName,
        changes: &mut FileChanges,
    ) -> anyhow::Result<u64> {
        let (id, mut member) = self.take(from)?;
        member.require_cluster_settings()?;
        self.check_new_host(to)?;
        changes.rename(self.out.join(member.host.as_str()), self.out.join(to.as_str()));
        member.set_host(to, peer_port(&member));
        self.members.insert(id, member);
        Ok(id)
    }

    fn take(&mut self, host: &HostName) -> anyhow::Result<(u64, Member)> {
        let id = self.members.iter().find(|(_, member)| member.host == *host).map(|(id, _)| *id);
        let member = id.and_then(|id| self.members.remove_entry(&id));
        member.with_context(|| {
            format!("{host} has no directory in {}; check its spelling and --out", self.out.display())
        })
    }

    pub(super) fn set_cluster_name(&mut self, name: &str) {
        for member in self.members.values_mut() {
            member.document["cluster_name"] = value(name);
        }
    }

    pub(super) fn set_probe_networks(&mut self, networks: &[String]) {
        for member in self.members.values_mut() {
            member.document["probe_networks"] = value(Array::from_iter(networks));
        }
    }

    /// Writes every configuration, with current member lists.
    pub(super) fn write(&self, changes: &mut FileChanges) {
        let all: Vec<u64> = self.members.keys().copied().collect();
        for member in self.members.values() {
            let mut document = member.document.clone();
            let initial = match &member.founders {
                Some(founders) if founders.iter().all(|id| all.contains(id)) => founders,
                Some(_) => {
                    document["join"] = value(true);
                    &all
                }
                None => &all,
            };
            let additional: Vec<u64> = all.iter().copied().filter(|id| !initial.contains(id)).collect();
            for (key, ids) in [("initial_cluster", initial), ("additional_members", &additional)] {
                document.remove(key);
                if !ids.is_empty() && member.has_cluster_settings() {
                    document[key] = self.address_table(ids);
                }
            }
            changes.write(self.out.join(member.host.as_str()).join(CONFIG_FILE), document.to_string());
        }
    }

    fn address_table(&self, ids: &[u64]) -> Item {
        let members = self.members.iter().filter(|(id, _)| ids.contains(id));
        Item::Table(Table::from_iter(members.map(|(id, member)| (id.to_string(), value(&member.peer_addr)))))
    }
}

fn peer_port(member: &Member) -> u16 {
    member.peer_addr.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(PEER_PORT)
}

impl Member {
    /// False for a standalone node, which would not start with only some of the cluster settings.
    fn has_cluster_settings(&self) -> bool {
        self.document.contains_key("node_id")
    }

    fn require_cluster_settings(&self) -> anyhow::Result<()> {
        if !self.has_cluster_settings() {
            bail!(
                "{} is a single node without cluster settings, so nothing was changed; first add node_id, peer_addr, \
                 initial_cluster and peer TLS to its {CONFIG_FILE}, as \
                 docs/operate/membership.md#grow-a-single-node-into-three describes",
                self.host
            );
        }
        Ok(())
    }

    /// Nodes on loopback addresses share a machine, so each listens only on its own.
    fn set_host(&mut self, host: &HostName, peer_port: u16) {
        let http_addr =
            self.document.get("http_addr").and_then(Item::as_str).and_then(|addr| addr.parse().ok());
        let client_port = http_addr.as_ref().map_or(CLIENT_PORT, SocketAddr::port);
        let (http_addr, peer_listen_addr) = match host.loopback_ip() {
            Some(ip) => {
                (SocketAddr::new(ip, client_port).to_string(), SocketAddr::new(ip, peer_port).to_string())
            }
            None => (format!("[::]:{client_port}"), format!("[::]:{peer_port}")),
        };
        self.host = host.clone();
        self.peer_addr = host.with_port(peer_port);
        self.document["peer_addr"] = value(&self.peer_addr);
        self.document["http_addr"] = value(http_addr);
        self.document["peer_listen_addr"] = value(peer_listen_addr);
    }
}
