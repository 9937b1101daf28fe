//! Builds DNS responses from a view. Deterministic: it performs no I/O and reads no clock.

use std::net::IpAddr;
use std::str::FromStr;

use domain::base::iana::{Class, Opcode, OptRcode, Rcode, Rtype};
use domain::base::message_builder::{
    AdditionalBuilder, AnswerBuilder, MessageBuilder, PushError, RecordSectionBuilder, StaticCompressor,
};
use domain::base::name::ToName;
use domain::base::opt::ClientSubnet;
use domain::base::{CharStr, Message, ParsedName, Question, Serial, Ttl};
use domain::rdata::{A, Aaaa, Cname, Hinfo, Soa, Srv};
use rs_registry_core::registry::Endpoint;
use rs_registry_core::view::{View, normalized};
use rs_registry_support::metrics::{DnsQueryType, DnsResult};

use super::lookup;
use super::lookup::{LookupResult, OwnedName, ServicePort, resolve};
use crate::config::{Config, ZoneNetwork};

/// UDP payload size that every client accepts, and the limit for clients without EDNS.
const DEFAULT_UDP_PAYLOAD_BYTES: usize = 512;
/// Maximum size of an incoming query, advertised as the EDNS UDP payload size.
pub(crate) const MAX_QUERY_BYTES: usize = 4096;
/// Upper bound on how long resolvers cache a negative response.
const MAX_NEGATIVE_TTL_SECS: u32 = 1;
/// Placeholder for the SOA refresh, retry and expire timers. There are no secondary servers.
const SOA_TIMER: Ttl = Ttl::from_secs(3600);

type MessageBuffer = StaticCompressor<Vec<u8>>;
type ParsedQuestion<'m> = Question<ParsedName<&'m [u8]>>;

/// Answers queries for the configured domain.
#[derive(Debug, Clone)]
pub(crate) struct Responder {
    domain: OwnedName,
    /// The RNAME field of the SOA record.
    mailbox: OwnedName,
    ttl: Ttl,
    negative_ttl: Ttl,
    zones: Vec<ZoneNetwork>,
}

/// The source and transport of a query.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueryContext {
    pub address: IpAddr,
    pub transport: Transport,
    /// Seed for shuffling records.
    pub seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    /// Responses are capped at this size in bytes, even if the client advertises a larger payload size.
    Udp {
        max_bytes: usize,
    },
    Tcp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DnsResponse {
    pub message: Vec<u8>,
    pub question_type: DnsQueryType,
    pub result: DnsResult,
}

/// The EDNS parameters of a query.
#[derive(Debug, Clone, Copy)]
struct Edns {
    version: u8,
    udp_payload_size: usize,
    /// The DO bit, which a response repeats even without DNSSEC (RFC 3225).
    dnssec_ok: bool,
    client_subnet: Option<ClientSubnet>,
}

/// Builds the parts common to all responses: header, question and OPT record.
struct ResponseBuilder<'m> {
    request: &'m Message<[u8]>,
    question: ParsedQuestion<'m>,
    edns: Option<Edns>,
    /// Maximum response size, excluding the OPT record.
    max_bytes: usize,
    is_tcp: bool,
}

impl Responder {
    /// Panics if the DNS domain is invalid, which configuration validation rules out.
    pub(crate) fn new(config: &Config) -> Self {
        let domain = OwnedName::from_str(config.dns_domain.as_str()).expect("DNS domain was validated");
        Self {
            mailbox: lookup::subdomain("hostmaster", &domain).expect("DNS domain length was validated"),
            domain,
            ttl: Ttl::from_secs(config.dns_ttl),
            negative_ttl: Ttl::from_secs(config.dns_ttl.min(MAX_NEGATIVE_TTL_SECS)),
            zones: config.dns_zone_networks.to_vec(),
        }
    }

    /// Returns `None` if the message is shorter than a header or is itself a response. Without a view the
    /// node is not ready and returns SERVFAIL, so that the client tries another server.
    pub(crate) fn respond(
        &self,
        message: &[u8],
        view: Option<&View>,
        context: &QueryContext,
    ) -> Option<DnsResponse> {
        let request = Message::from_slice(message).ok().filter(|request| !request.header().qr())?;
        let question = match request.sole_question() {
            _ if opt_record_count(request) > 1 => return Some(error_response(request, Rcode::FORMERR)),
            Ok(question) if request.header().opcode() == Opcode::QUERY => question,
            Ok(_) => return Some(error_response(request, Rcode::NOTIMP)),
            Err(_) => return Some(error_response(request, Rcode::FORMERR)),
        };
        let kind = question_type(question.qtype());
        let build_response = ResponseBuilder::new(request, question, context.transport);
        let (message, result) = self.build_response(&build_response, view, context);
        Some(DnsResponse { message, question_type: kind, result })
    }

    fn build_response(
        &self,
        build_response: &ResponseBuilder<'_>,
        view: Option<&View>,
        context: &QueryContext,
    ) -> (Vec<u8>, DnsResult) {
        let (class, qtype) = (build_response.question.qclass(), build_response.question.qtype());
        if build_response.edns.is_some_and(|edns| edns.version > 0) {
            return (
                build_response.finish(build_response.start(Rcode::NOERROR).additional(), 0),
                DnsResult::Refused,
            );
        }
        let is_supported =
            matches!(class, Class::IN | Class::ANY) && !matches!(qtype, Rtype::AXFR | Rtype::IXFR);
        let Some(labels) = self.relative_labels(build_response.question.qname()).filter(|_| is_supported)
        else {
            return (
                build_response.finish(build_response.start(Rcode::REFUSED).additional(), 0),
                DnsResult::Refused,
            );
        };
        let Some(view) = view else {
            return (
                build_response.finish(build_response.start(Rcode::SERVFAIL).additional(), 0),
                DnsResult::NotReady,
            );
        };
        match resolve(view, &labels) {
            LookupResult::NotFound => {
                (self.negative_response(build_response, Rcode::NXDOMAIN, view), DnsResult::Unknown)
            }
            LookupResult::EmptyNonTerminal if labels.is_empty() && qtype == Rtype::SOA => {
                let mut respond = build_response.start(Rcode::NOERROR);
                let pushed = respond.push((&self.domain, self.negative_ttl, self.soa(view)));
                (build_response.finish(respond.additional(), 0), result(pushed.is_err()))
            }
            LookupResult::EmptyNonTerminal => {
                (self.negative_response(build_response, Rcode::NOERROR, view), DnsResult::Empty)
            }
            LookupResult::SrvTarget(address) => {
                let matches_family = qtype == if address.is_ipv4() { Rtype::A } else { Rtype::AAAA };
                let records = matches_family.then(|| self.address_response(build_response, &[address]));
                records.unwrap_or_else(|| {
                    (self.negative_response(build_response, Rcode::NOERROR, view), DnsResult::Empty)
                })
            }
            LookupResult::Service { endpoints, port } => {
                // A CNAME must be the only record for its name, so SRV-form names never get one.
                if port.is_none()
                    && let Some(host) = lookup::cname_target(&endpoints)
                {
                    return self.cname_response(build_response, host);
                }
                let port = port.unwrap_or(ServicePort::Default);
                let records = match qtype {
                    Rtype::A => self.host_response(build_response, &endpoints, IpAddr::is_ipv4, context.seed),
                    Rtype::AAAA => {
                        self.host_response(build_response, &endpoints, IpAddr::is_ipv6, context.seed)
                    }
                    Rtype::SRV => self.srv_response(build_response, &endpoints, port, context),
                    _ => None,
                };
                records.unwrap_or_else(|| {
                    (self.negative_response(build_response, Rcode::NOERROR, view), DnsResult::Empty)
                })
            }
        }
    }

    /// Returns the normalized labels that precede the domain, or `None` if the name is outside it.
    fn relative_labels(&self, name: &ParsedName<&[u8]>) -> Option<Vec<String>> {
        let count = name.label_count().checked_sub(self.domain.label_count())?;
        let labels =
            || name.iter().take(count).map(|label| normalized(&String::from_utf8_lossy(label.as_ref())));
        name.ends_with(&self.domain).then(|| labels().collect())
    }

    fn cname_response(&self, build_response: &ResponseBuilder<'_>, host: OwnedName) -> (Vec<u8>, DnsResult) {
        let mut respond = build_response.start(Rcode::NOERROR);
        let pushed = respond.push((build_response.question.qname(), self.ttl, Cname::new(host)));
        let is_truncated = build_response.mark_truncated(&mut respond, pushed);
        (build_response.finish(respond.additional(), 0), result(is_truncated))
    }

    /// Returns `None` if no instance has an address of this family.
    fn host_response(
        &self,
        build_response: &ResponseBuilder<'_>,
        endpoints: &[&Endpoint],
        matches_family: fn(&IpAddr) -> bool,
        seed: u64,
    ) -> Option<(Vec<u8>, DnsResult)> {
        let address_response = lookup::addresses(endpoints, matches_family, seed);
        (!address_response.is_empty()).then(|| self.address_response(build_response, &address_response))
    }

    fn address_response(
        &self,
        build_response: &ResponseBuilder<'_>,
        address_response: &[IpAddr],
    ) -> (Vec<u8>, DnsResult) {
        let mut respond = build_response.start(Rcode::NOERROR);
        let owner = build_response.question.qname();
        let pushed =
            address_response.iter().try_for_each(|ip| push_address(&mut respond, owner, self.ttl, *ip));
        let is_truncated = build_response.mark_truncated(&mut respond, pushed);
        (build_response.finish(respond.additional(), 0), result(is_truncated))
    }

    /// Returns `None` if no instance exposes the port.
    fn srv_response(
        &self,
        build_response: &ResponseBuilder<'_>,
        endpoints: &[&Endpoint],
        port: ServicePort,
        context: &QueryContext,
    ) -> Option<(Vec<u8>, DnsResult)> {
        let subnet =
            build_response.edns.and_then(|edns| edns.client_subnet).filter(|it| it.source_prefix_len() > 0);
        let zone = self.zone_of(subnet.map_or(context.address, |subnet| subnet.addr()));
        let mut srv_response = lookup::srv_records(endpoints, port, &self.domain, zone, context.seed);
        if srv_response.is_empty() {
            return None;
        }
        let mut respond = build_response.start(Rcode::NOERROR);
        let mut written = 0;
        let pushed = srv_response.iter().try_for_each(|it| {
            let record = Srv::new(it.priority, it.weight, it.port, &it.target);
            respond.push((build_response.question.qname(), self.ttl, record)).map(|()| written += 1)
        });
        let is_truncated = build_response.mark_truncated(&mut respond, pushed);
        let mut additional = respond.additional();
        // Additional records are best effort: clients look up the addresses that do not fit.
        srv_response.truncate(written);
        let mut glue = srv_response.iter().filter_map(|it| Some((&it.target, it.address?)));
        let _ = glue.try_for_each(|(target, ip)| push_address(&mut additional, target, self.ttl, ip));
        // With zones configured, the response is specific to the client subnet (ECS scope, RFC 7871).
        let scope = if self.zones.is_empty() { 0 } else { subnet.map_or(0, |it| it.source_prefix_len()) };
        Some((build_response.finish(additional, scope), result(is_truncated)))
    }

    /// Returns the zone of the longest matching prefix.
    fn zone_of(&self, address: IpAddr) -> Option<&str> {
        let networks = self.zones.iter().filter(|zone| zone.network.contains(address));
        networks.max_by_key(|zone| zone.network.prefix_len()).map(|zone| zone.zone.as_str())
    }

    /// Builds a negative response, with an SOA record for negative caching. ANY queries get a minimal HINFO
    /// record instead (RFC 8482), because an empty response would imply that the name has no records at all.
    fn negative_response(&self, build_response: &ResponseBuilder<'_>, rcode: Rcode, view: &View) -> Vec<u8> {
        if rcode == Rcode::NOERROR && build_response.question.qtype() == Rtype::ANY {
            let mut respond = build_response.start(rcode);
            let text = |text: &'static str| CharStr::from_octets(text.as_bytes()).expect("under 256 bytes");
            let record = Hinfo::new(text("RFC8482"), text(""));
            // Cannot fail: the record is only a few bytes.
            let _ = respond.push((build_response.question.qname(), self.negative_ttl, record));
            return build_response.finish(respond.additional(), 0);
        }
        let mut authority = build_response.start(rcode).authority();
        // Cannot fail: the length of the domain is bounded.
        let _ = authority.push((&self.domain, self.negative_ttl, self.soa(view)));
        build_response.finish(authority.additional(), 0)
    }

    fn soa(&self, view: &View) -> Soa<&OwnedName> {
        // Truncation is intended: serial numbers wrap around.
        let serial = Serial(view.index() as u32);
        Soa::new(&self.domain, &self.mailbox, serial, SOA_TIMER, SOA_TIMER, SOA_TIMER, self.negative_ttl)
    }
}

impl Edns {
    /// Sizes of an OPT record without options, and of a client subnet option without its address.
    const OPT_BYTES: usize = 11;
    const SUBNET_BYTES: usize = 8;

    fn from_request(request: &Message<[u8]>) -> Option<Self> {
        let record = request.opt()?;
        Some(Self {
            version: record.version(),
            udp_payload_size: record.udp_payload_size().into(),
            dnssec_ok: record.dnssec_ok(),
            client_subnet: record.opt().client_subnet(),
        })
    }

    /// Appends the response's OPT record. `scope` is the ECS scope prefix length.
    fn push_opt(&self, additional: &mut AdditionalBuilder<MessageBuffer>, scope: u8) {
        let pushed = additional.opt(|opt| {
            opt.set_udp_payload_size(MAX_QUERY_BYTES as u16);
            opt.set_dnssec_ok(self.dnssec_ok);
            if self.version > 0 {
                opt.set_rcode(OptRcode::BADVERS);
            }
            match self.client_subnet {
                Some(subnet) => opt.client_subnet(subnet.source_prefix_len(), scope, subnet.addr()),
                None => Ok(()),
            }
        });
        debug_assert!(pushed.is_ok(), "push cannot fail without a limit");
    }

    /// Size of the OPT record in the response.
    fn opt_record_bytes(&self) -> usize {
        let subnet = |it: ClientSubnet| Self::SUBNET_BYTES + usize::from(it.source_prefix_len()).div_ceil(8);
        Self::OPT_BYTES + self.client_subnet.map_or(0, subnet)
    }
}

impl<'m> ResponseBuilder<'m> {
    fn new(request: &'m Message<[u8]>, question: ParsedQuestion<'m>, transport: Transport) -> Self {
        let edns = Edns::from_request(request);
        let advertised = edns
            .map_or(DEFAULT_UDP_PAYLOAD_BYTES, |edns| edns.udp_payload_size.max(DEFAULT_UDP_PAYLOAD_BYTES));
        let bytes = match transport {
            Transport::Udp { max_bytes } => advertised.min(max_bytes),
            Transport::Tcp => usize::from(u16::MAX),
        };
        let max_bytes = bytes - edns.map_or(0, |edns| edns.opt_record_bytes());
        Self { request, question, edns, max_bytes, is_tcp: transport == Transport::Tcp }
    }

    /// Starts a response that echoes the query's header and question.
    fn start(&self, rcode: Rcode) -> AnswerBuilder<MessageBuffer> {
        let mut answer = empty_message().start_error(self.request, rcode);
        answer.header_mut().set_aa(matches!(rcode, Rcode::NOERROR | Rcode::NXDOMAIN));
        // The push limit is exclusive.
        answer.set_push_limit(self.max_bytes + 1);
        answer
    }

    /// Returns whether records were dropped, and sets the TC bit so that a UDP client retries over TCP. A TCP
    /// client cannot get more, so it receives the records that fit without the TC bit.
    fn mark_truncated(
        &self,
        answer: &mut AnswerBuilder<MessageBuffer>,
        pushed: Result<(), PushError>,
    ) -> bool {
        answer.header_mut().set_tc(pushed.is_err() && !self.is_tcp);
        pushed.is_err()
    }

    /// Appends an OPT record if the query had one. `scope` is the ECS scope prefix length.
    fn finish(&self, mut additional: AdditionalBuilder<MessageBuffer>, scope: u8) -> Vec<u8> {
        additional.clear_push_limit();
        if let Some(edns) = self.edns {
            edns.push_opt(&mut additional, scope);
        }
        additional.finish().into_target()
    }
}

/// Builds an empty truncated response, which makes the client retry over TCP. Never larger than the query.
pub(crate) fn truncated_response(message: &[u8]) -> Option<Vec<u8>> {
    let request = Message::from_slice(message).ok()?;
    let mut answer = empty_message().start_error(request, Rcode::NOERROR);
    answer.header_mut().set_tc(true);
    let answer = finish_empty(answer.additional(), request);
    (answer.len() <= message.len()).then_some(answer)
}

/// Builds an error response without a question.
fn error_response(request: &Message<[u8]>, rcode: Rcode) -> DnsResponse {
    let mut builder = empty_message();
    let (header, request_header) = (builder.header_mut(), request.header());
    header.set_id(request_header.id());
    header.set_qr(true);
    header.set_opcode(request_header.opcode());
    header.set_rd(request_header.rd());
    header.set_rcode(rcode);
    let message = finish_empty(builder.additional(), request);
    DnsResponse { message, question_type: DnsQueryType::Other, result: DnsResult::Malformed }
}

/// Every response to a query with an OPT record has one (RFC 6891, section 7).
fn finish_empty(mut additional: AdditionalBuilder<MessageBuffer>, request: &Message<[u8]>) -> Vec<u8> {
    if let Some(edns) = Edns::from_request(request) {
        Edns { client_subnet: None, ..edns }.push_opt(&mut additional, 0);
    }
    additional.finish().into_target()
}

fn opt_record_count(request: &Message<[u8]>) -> usize {
    let records = request.additional().into_iter().flatten().map_while(Result::ok);
    records.filter(|record| record.rtype() == Rtype::OPT).count()
}

fn empty_message() -> MessageBuilder<MessageBuffer> {
    let Ok(builder) =
        MessageBuilder::from_target(StaticCompressor::new(Vec::with_capacity(DEFAULT_UDP_PAYLOAD_BYTES)));
    builder
}

fn push_address(
    section: &mut impl RecordSectionBuilder<MessageBuffer>,
    owner: impl ToName,
    ttl: Ttl,
    address: IpAddr,
) -> Result<(), PushError> {
    match address {
        IpAddr::V4(address) => section.push((owner, ttl, A::new(address))),
        IpAddr::V6(address) => section.push((owner, ttl, Aaaa::new(address))),
    }
}

fn result(is_truncated: bool) -> DnsResult {
    if is_truncated { DnsResult::Truncated } else { DnsResult::Answered }
}

fn question_type(qtype: Rtype) -> DnsQueryType {
    match qtype {
        Rtype::A => DnsQueryType::A,
        Rtype::AAAA => DnsQueryType::Aaaa,
        Rtype::SRV => DnsQueryType::Srv,
        _ => DnsQueryType::Other,
    }
}
