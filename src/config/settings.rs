//! Every node setting, with its help text and default.
//!
//! Numeric settings carry their unit as a suffix: `_ms`, `_bytes`, `_percent`.

use std::net::SocketAddr;
use std::path::PathBuf;

use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::logging::LogFormat;
use serde::Deserialize;

use super::memory::default_max_registry_bytes;
use super::{
    AuditLevel, BasePath, CommaList, CorsOrigin, DnsDomain, EurekaPeers, HostPort, IgnoredClient,
    InitialCluster, IpNetwork, LinkTemplate, MIB, ProbeNetwork, Webhooks, ZoneNetwork,
};

// Headings in `--help` and in the configuration reference.
const CLUSTER: &str = "Cluster";
const NETWORK: &str = "Network";
const SECURITY: &str = "Security";
const LIMITS: &str = "Client limits";
const RAFT: &str = "Raft";
const STORAGE: &str = "Storage";
const LEASES: &str = "Leases";
const OUTGOING: &str = "Eureka peers and webhooks";
const DNS: &str = "DNS";
const PROCESS: &str = "Process, logs and traces";

/// Node configuration. The first paragraph of each field's doc comment is its `--help` text.
#[derive(Debug, Clone, PartialEq, Eq, clap::Args, Deserialize)]
#[allow(rustdoc::broken_intra_doc_links, reason = "the comments are help text, where brackets are literal")]
pub struct Config {
    /// Node ID, 1 or higher; a node that loses its disk keeps its ID
    #[arg(long, help_heading = CLUSTER, value_name = "ID")]
    pub node_id: u64,

    /// Cluster name, 1 to 64 characters from a-z A-Z 0-9 . _ -; peers with a different name are rejected
    #[arg(long, help_heading = CLUSTER, value_name = "NAME", default_value = "rs-registry")]
    pub cluster_name: String,

    /// Directory for the Raft log and state; created if missing
    #[arg(long, help_heading = CLUSTER, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Address to listen on for client traffic, IP:PORT
    ///
    /// [::]:8761 serves IPv4 and IPv6, or only IPv4 on a host without IPv6.
    #[arg(long, help_heading = NETWORK, value_name = "IP:PORT")]
    pub http_addr: SocketAddr,

    /// Address to advertise to peers and listen on for peer traffic, HOST:PORT
    #[arg(long, help_heading = NETWORK, value_name = "HOST:PORT")]
    pub peer_addr: HostPort,

    /// Address to listen on for peer traffic, IP:PORT [default: resolved from peer_addr]
    ///
    /// Set this if the host of peer_addr does not resolve at startup, or resolves to a non-local address.
    #[arg(long, help_heading = NETWORK, value_name = "IP:PORT")]
    #[serde(default)]
    pub peer_listen_addr: Option<SocketAddr>,

    /// Initial cluster members for bootstrapping, including this node: ID=HOST:PORT,...
    #[arg(long, help_heading = CLUSTER, value_name = "ID=HOST:PORT,...")]
    pub initial_cluster: InitialCluster,

    /// Members that join after the bootstrap and are not in initial_cluster: ID=HOST:PORT,...
    ///
    /// A node with an empty data_dir contacts them too, so that it rejoins their cluster instead of bootstrapping
    /// a second one.
    #[arg(long, help_heading = CLUSTER, value_name = "ID=HOST:PORT,...")]
    #[serde(default)]
    pub additional_members: Option<InitialCluster>,

    /// Bootstrap only once every listed member has responded as empty
    ///
    /// A node that lists only itself waits 7 s for a call from an existing cluster. With false, that node does not
    /// wait, and a majority suffices after 5 s: nodes that lost their disks can then start an empty registry.
    #[arg(long, help_heading = CLUSTER, value_name = "true|false", action = clap::ArgAction::Set, default_value_t = true)]
    pub bootstrap_requires_all: bool,

    /// Saved /eureka/apps response or Eureka URL to import once, when the cluster bootstraps
    ///
    /// A node does not start if its data directory holds another registry.
    #[arg(long, help_heading = CLUSTER, value_name = "FILE|URL")]
    #[serde(default)]
    pub initial_registry: Option<String>,

    /// ID of a permanently lost node that this new node replaces; list the others in initial_cluster
    ///
    /// A new node needs an empty data_dir and a node_id higher than any used before. Keep this set: it prevents
    /// a bootstrap after a disk loss.
    #[arg(long, help_heading = CLUSTER, value_name = "ID")]
    #[serde(default)]
    pub replaces: Option<u64>,

    /// Never bootstrap; unless already a member, wait to be added with `rs-registry cluster add-learner`
    ///
    /// A new node needs an empty data_dir and a node_id higher than any used before. An existing member keeps its
    /// ID and data. Keep this set: it prevents a bootstrap after a disk loss. Cannot be combined with replaces.
    #[arg(long, help_heading = CLUSTER, value_name = "true|false", action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", default_value_t = false)]
    pub join: bool,

    /// Never bootstrap; unless already a member, join as a learner through the nodes in initial_cluster
    ///
    /// A new node needs an empty data_dir and a node_id higher than any used before. An existing member keeps its
    /// ID and data. Keep this set: it prevents a bootstrap after a disk loss. Cannot be combined with replaces.
    #[arg(long, help_heading = CLUSTER, value_name = "true|false", action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", default_value_t = false)]
    pub auto_join: bool,

    /// Client address to advertise, HOST:PORT [default: http_addr]
    ///
    /// If http_addr is a wildcard such as 0.0.0.0:8761, the default is the host of peer_addr with the port of
    /// http_addr.
    #[arg(long, help_heading = NETWORK, value_name = "HOST:PORT")]
    #[serde(default)]
    pub http_advertise: Option<HostPort>,

    /// Also serve all routes under this path prefix, such as /registry [default: none]
    #[arg(long, help_heading = NETWORK, value_name = "PATH")]
    #[serde(default)]
    pub http_base_path: BasePath,

    /// Origins allowed to read responses through CORS: https://HOST,... or * for any [default: none]
    ///
    /// Explicitly listed origins may also send browser credentials.
    #[arg(long, help_heading = SECURITY, value_name = "ORIGIN,...")]
    #[serde(default)]
    pub cors_origins: CommaList<CorsOrigin>,

    /// Dashboard links to other tools, such as metrics and logs: NAME=URL,... [default: none]
    ///
    /// {app}, {id}, {host}, {ip}, {zone} and {version} in a URL are replaced with the instance's values.
    #[arg(long, help_heading = NETWORK, value_name = "NAME=URL,...")]
    #[serde(default)]
    pub dashboard_links: CommaList<LinkTemplate>,

    /// Clients that drains do not wait for, such as monitors: python-requests@10.0.0.9 [default: none]
    ///
    /// Each is the start of a User-Agent, an address or network after @, or both. List only clients that call no instance.
    #[arg(long, help_heading = NETWORK, value_name = "AGENT@NETWORK,...")]
    #[serde(default)]
    pub ignored_clients: CommaList<IgnoredClient>,

    /// Reject registrations with an ipAddr in these networks: 127.0.0.0/8,172.17.0.0/16 [default: none]
    ///
    /// Eureka servers may still replicate such instances.
    #[arg(long, help_heading = SECURITY, value_name = "NETWORK,...")]
    #[serde(default)]
    pub refused_networks: CommaList<IpNetwork>,

    /// PEM certificate chain for client traffic, leaf first; enables HTTPS
    ///
    /// The file is reloaded when it changes.
    #[arg(long, help_heading = SECURITY, value_name = "FILE")]
    #[serde(default)]
    pub tls_cert_file: Option<PathBuf>,

    /// PEM private key for tls_cert_file
    #[arg(long, help_heading = SECURITY, value_name = "FILE")]
    #[serde(default)]
    pub tls_key_file: Option<PathBuf>,

    /// PEM CA certificates for client certificates, which the auth file maps to roles; clients may send none
    ///
    /// Use other CAs than in peer_tls_ca_file. The file is reloaded when it changes.
    #[arg(long, help_heading = SECURITY, value_name = "FILE")]
    #[serde(default)]
    pub tls_client_ca_file: Option<PathBuf>,

    /// PEM certificate chain for peer traffic, leaf first; enables mutual TLS between nodes
    ///
    /// The certificate must cover the host of peer_addr and be valid for both server and client
    /// authentication. The file is reloaded when it changes.
    #[arg(long, help_heading = SECURITY, value_name = "FILE")]
    #[serde(default)]
    pub peer_tls_cert_file: Option<PathBuf>,

    /// PEM private key for peer_tls_cert_file
    #[arg(long, help_heading = SECURITY, value_name = "FILE")]
    #[serde(default)]
    pub peer_tls_key_file: Option<PathBuf>,

    /// PEM CA certificate for verifying peers; certificates from other CAs are rejected
    #[arg(long, help_heading = SECURITY, value_name = "FILE")]
    #[serde(default)]
    pub peer_tls_ca_file: Option<PathBuf>,

    /// TOML file with users, tokens, certificates and issuers; enables authentication for everything except health checks
    ///
    /// The file can grant additional anonymous access. It is reloaded when it changes.
    #[arg(long, help_heading = SECURITY, value_name = "FILE")]
    #[serde(default)]
    pub auth_file: Option<PathBuf>,

    /// Allow non-loopback listeners without TLS and authentication, and auth_file without peer TLS
    #[arg(long, help_heading = SECURITY, value_name = "true|false", action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", default_value_t = false)]
    pub insecure: bool,

    /// Writes to record in the audit log: none, changes (all except renewals) or all
    #[arg(long, help_heading = SECURITY, value_enum, value_name = "WRITES", default_value = "changes")]
    pub audit: AuditLevel,

    /// Maximum requests per second per client address; 0 disables the limit
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value_t = 0)]
    pub client_requests_per_second: u32,

    /// Maximum request burst per client address; 0 uses client_requests_per_second
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value_t = 0)]
    pub client_burst: u32,

    /// Maximum concurrent requests; excess requests get a 503
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value_t = 4096)]
    pub max_requests_in_flight: usize,

    /// Maximum concurrent delta long polls (clients with hold-... in their URL); excess polls do not wait
    ///
    /// Long polls do not count toward max_requests_in_flight. 0 disables long polling.
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value_t = 20_000)]
    pub max_held_requests: usize,

    /// Leave changes out of a client's delta once it has received them six times
    #[arg(long, help_heading = LIMITS, value_name = "true|false", action = clap::ArgAction::Set, default_value_t = true)]
    pub short_deltas: bool,

    /// Maximum xDS streams from gRPC clients and Envoy proxies; excess streams get RESOURCE_EXHAUSTED
    ///
    /// A gRPC client typically opens one stream per service that it calls. Streams do not count toward
    /// max_requests_in_flight. 0 disables xDS.
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value_t = 20_000)]
    pub max_xds_streams: usize,

    /// Raft heartbeat interval in milliseconds
    #[arg(long, help_heading = RAFT, value_name = "MS", default_value_t = 100)]
    pub heartbeat_interval_ms: u64,

    /// Minimum election timeout in milliseconds, counted from leader lease expiry; at least 1.5 heartbeats
    ///
    /// Keep this well above the round-trip time between nodes.
    #[arg(long, help_heading = RAFT, value_name = "MS", default_value_t = 150)]
    pub election_timeout_min_ms: u64,

    /// Maximum election timeout in milliseconds, and the leader lease duration; must exceed the minimum
    #[arg(long, help_heading = RAFT, value_name = "MS", default_value_t = 300)]
    pub election_timeout_max_ms: u64,

    /// Highest storage format the cluster may write, at least 10 [default: the newest that all members support]
    ///
    /// Set this to allow rolling back to a version that does not support newer formats. A cluster's format is
    /// never downgraded.
    #[arg(long, help_heading = CLUSTER, value_name = "N")]
    #[serde(default)]
    pub max_format: Option<u32>,

    /// Take a snapshot after this many log entries
    #[arg(long, hide = true, help_heading = STORAGE, value_name = "N", default_value_t = 100_000)]
    pub snapshot_entries: u64,

    /// Take a snapshot after this many bytes of log
    ///
    /// If twice the size of the last snapshot is more, that applies instead.
    #[arg(long, help_heading = STORAGE, value_name = "BYTES", default_value_t = 64 * MIB)]
    pub snapshot_log_bytes: u64,

    /// Log entries to retain after a snapshot so that slow followers can catch up
    ///
    /// Fewer are retained if the log would otherwise exceed its size limit.
    #[arg(long, hide = true, help_heading = STORAGE, value_name = "N", default_value_t = 20_000)]
    pub snapshot_keep_entries: u64,

    /// Interval in milliseconds between state flushes to disk; does not affect durability
    ///
    /// The interval is at least four times as long as the last flush took.
    #[arg(long, hide = true, help_heading = STORAGE, value_name = "MS", default_value_t = 5000)]
    pub state_flush_interval_ms: u64,

    /// How long to retain the event history, in milliseconds or with a unit such as 30d; 0 disables it
    #[arg(long, help_heading = STORAGE, value_name = "MS", default_value_t = 30 * 86_400_000)]
    pub history_retention_ms: u64,

    /// Maximum size of the event history on disk, at least 1MiB; 0 disables it
    #[arg(long, help_heading = STORAGE, value_name = "BYTES", default_value_t = 256 * MIB)]
    pub history_max_bytes: u64,

    /// Interval in milliseconds between the leader's scans for expired leases
    #[arg(long, hide = true, help_heading = LEASES, value_name = "MS", default_value_t = 250)]
    pub lease_tick_ms: u64,

    /// Give a renewed lease twice its duration, as Eureka does: tolerates longer pauses, but removes crashes later
    #[arg(long, help_heading = LEASES, value_name = "true|false", action = clap::ArgAction::Set, default_value_t = false)]
    pub double_leases: bool,

    /// Also probe instances in these networks, such as private,100.64.0.0/10; none turns probes off
    ///
    /// By default, an instance is probed only at the address that its heartbeats come from. private stands for
    /// 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 and fc00::/7.
    #[arg(long, help_heading = LEASES, value_name = "NETWORK,...")]
    #[serde(default)]
    pub probe_networks: CommaList<ProbeNetwork>,

    /// Without a quorum, show this node's callers the registrations and deregistrations that it could not commit
    #[arg(long, help_heading = LEASES, value_name = "true|false", action = clap::ArgAction::Set, default_value_t = true)]
    pub provisional_changes: bool,

    /// Maximum time in milliseconds that a provisional change lasts after the quorum has returned
    #[arg(long, help_heading = LEASES, value_name = "MS", default_value_t = 3_600_000)]
    pub provisional_limit_ms: u64,

    /// Suspend lease expiry when many instances miss heartbeats together, which suggests a network failure
    #[arg(long, help_heading = LEASES, value_name = "true|false", action = clap::ArgAction::Set, default_value_t = true)]
    pub self_preservation: bool,

    /// Enter self-preservation when over this percentage of leases is expiring, per application or overall
    #[arg(long, help_heading = LEASES, value_name = "PERCENT", default_value_t = 15)]
    pub self_preservation_threshold_percent: u32,

    /// Count a lease as expiring this many milliseconds before its expiry; capped at a third of its duration
    #[arg(long, hide = true, help_heading = LEASES, value_name = "MS", default_value_t = 30_000)]
    pub self_preservation_window_ms: u64,

    /// Maximum time in milliseconds that self-preservation or a node's fault holds a lease past its expiry
    #[arg(long, help_heading = LEASES, value_name = "MS", default_value_t = 600_000)]
    pub self_preservation_longest_hold_ms: u64,

    /// Hold a lease while a fault of a node or token issuer may keep its client from renewing
    #[arg(long, help_heading = LEASES, value_name = "true|false", action = clap::ArgAction::Set, default_value_t = true)]
    pub lease_holds: bool,

    /// Maximum time in milliseconds that an unreachable node holds the leases of a mostly unhealthy application; 0 disables it
    #[arg(long, help_heading = LEASES, value_name = "MS", default_value_t = 1_800_000)]
    pub floor_max_hold_ms: u64,

    /// Maximum time in milliseconds that an outage of its token issuer holds a lease past its expiry
    #[arg(long, help_heading = LEASES, value_name = "MS", default_value_t = 12 * 3_600_000)]
    pub issuer_max_hold_ms: u64,

    /// Timeout in milliseconds for a write to reach a quorum
    #[arg(long, help_heading = LIMITS, value_name = "MS", default_value_t = 2000)]
    pub write_timeout_ms: u64,

    /// Eureka servers to replicate to, by their client service URLs: http://HOST:PORT/eureka/,...
    ///
    /// Use the same value on every node; only the leader replicates. The config file also accepts [[eureka_peer]]
    /// tables with url (or urls, for the nodes of one cluster) and optional password_file (for the user in the
    /// URL), token_file (a bearer token), cert_file and key_file (a client certificate), and ca_file.
    #[arg(long, help_heading = OUTGOING, value_name = "URL,...")]
    #[serde(default)]
    pub eureka_peer: EurekaPeers,

    /// Webhooks to notify of instance changes: https://HOST/PATH,...
    ///
    /// Use the same value on every node; only the leader sends notifications. The config file also accepts
    /// [[webhook]] tables with further options; see docs/clients/webhooks.md.
    #[arg(long, help_heading = OUTGOING, value_name = "URL,...")]
    #[serde(default)]
    pub webhook: Webhooks,

    /// Timeout in milliseconds for replication requests from Eureka servers, which then get a 503
    ///
    /// Eureka retries after a 503. Keep this below 200 ms, the timeout of Spring Cloud's Eureka server.
    #[arg(long, help_heading = OUTGOING, value_name = "MS", default_value_t = 150)]
    pub replication_timeout_ms: u64,

    /// Address to serve DNS on, over UDP and TCP, IP:PORT [default: none]
    ///
    /// DNS is unauthenticated: any client that can reach this address can look up all instances that are UP.
    #[arg(long, help_heading = DNS, value_name = "IP:PORT")]
    #[serde(default)]
    pub dns_addr: Option<SocketAddr>,

    /// DNS domain under which applications and VIPs are served
    #[arg(long, help_heading = DNS, value_name = "DOMAIN", default_value = "eureka.internal")]
    pub dns_domain: DnsDomain,

    /// TTL of DNS records in seconds
    #[arg(long, help_heading = DNS, value_name = "SECONDS", default_value_t = 1)]
    pub dns_ttl: u32,

    /// Map networks to zones so that SRV records prefer the client's zone: ZONE=NETWORK,... [default: none]
    #[arg(long, help_heading = DNS, value_name = "ZONE=NETWORK,...")]
    #[serde(default)]
    pub dns_zone_networks: CommaList<ZoneNetwork>,

    /// Worker threads for client requests and Raft; defaults to half the number of CPUs, up to 8
    #[arg(long, help_heading = PROCESS, value_name = "N", default_value_t = default_worker_threads(available_cpus()))]
    pub threads: usize,

    /// Maximum concurrent HTTP connections
    #[arg(long, help_heading = LIMITS, value_name = "N", default_value_t = 10_000)]
    pub max_connections: usize,

    /// Reject writes that would grow the registry beyond this size; defaults to half of what the node's memory or
    /// container limit leaves after 64MiB, up to 4GiB. The smallest value in a cluster applies
    #[arg(long, help_heading = LIMITS, value_name = "BYTES", default_value_t = default_max_registry_bytes())]
    pub max_registry_bytes: u64,

    /// Maximum request body size in bytes
    #[arg(long, help_heading = LIMITS, value_name = "BYTES", default_value_t = 1024 * 1024)]
    pub max_body_bytes: usize,

    /// Timeout in milliseconds for receiving request headers on an open connection, and again for the body
    ///
    /// Keep this above the 30 s renewal interval, or Eureka clients have to reconnect for every renewal.
    #[arg(long, help_heading = LIMITS, value_name = "MS", default_value_t = 75_000)]
    pub request_header_timeout_ms: u64,

    /// Graceful shutdown timeout in milliseconds
    #[arg(long, help_heading = PROCESS, value_name = "MS", default_value_t = 10_000)]
    pub stop_timeout_ms: u64,

    /// OpenTelemetry collector for traces (OTLP over gRPC), such as http://127.0.0.1:4317 [default: none]
    #[arg(long, help_heading = PROCESS, value_name = "URL")]
    #[serde(default)]
    pub otlp_endpoint: Option<String>,

    /// Trace one in N requests; requests with a traceparent header follow its sampled flag
    #[arg(long, help_heading = PROCESS, value_name = "N", default_value_t = 1000)]
    pub otlp_sample_one_in: u64,

    /// Value of the service.name attribute in traces
    #[arg(long, help_heading = PROCESS, value_name = "NAME", default_value = "rs-registry")]
    pub otlp_service_name: String,

    /// Log format; auto selects human on a terminal and JSON otherwise
    #[arg(long, help_heading = PROCESS, value_enum, value_name = "FORM", default_value = "auto")]
    pub log_format: LogFormat,

    /// Log level and per-module overrides, such as rs_registry::raft=debug; RUST_LOG takes precedence
    #[arg(long, help_heading = PROCESS, value_name = "FILTER", default_value = "warn,rs_registry=info")]
    pub log_filter: String,

    /// Whether no cluster setting was given, so that the single-node defaults apply.
    #[arg(skip)]
    #[serde(skip)]
    pub uses_single_node_defaults: bool,

    /// Values that are valid, but probably not what was meant.
    #[arg(skip)]
    #[serde(skip)]
    pub source_warnings: Vec<String>,

    /// The storage formats that this binary supports. Not user-configurable; tests override it.
    #[arg(skip)]
    #[serde(skip)]
    pub formats: StorageFormatRange,
}

/// Half of the CPUs. Handling a request takes a few microseconds, less than waking another CPU, so more
/// workers do not help. The rest are left for disk I/O, encoding large responses and the operating system.
pub(super) fn default_worker_threads(cpus: usize) -> usize {
    /// All writes pass through one task, and each worker has its own stack and allocator cache. A container without a
    /// CPU limit sees every CPU of its host, however low its memory limit is.
    const MAX_THREADS: usize = 8;
    cpus.div_ceil(2).min(MAX_THREADS)
}

fn available_cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
