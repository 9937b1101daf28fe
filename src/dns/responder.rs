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
use rs_registry_core::view::{View, folded};
use rs_registry_support::metrics::{DnsQuestionType, DnsResult};

use super::endpoints::{self, OwnedName};
use super::lookup::{Found, ServicePort, find};
use crate::config::{Config, ZoneNetwork};

/// UDP payload size that every client accepts, and the limit for clients without EDNS.
const PLAIN_BYTES: usize = 512;
/// Maximum size of an incoming query, advertised as the EDNS UDP payload size.
pub const MAX_QUESTION_BYTES: usize = 4096;
/// Upper bound on how long resolvers cache a negative response.
const MAX_NEGATIVE_TTL_SECS: u32 = 1;
/// Placeholder for the SOA refresh, retry and expire timers. There are no secondary servers.
const SECONDARY: Ttl = Ttl::from_secs(3600);

type Target = StaticCompressor<Vec<u8>>;
type Asked<'m> = Question<ParsedName<&'m [u8]>>;

/// Answers queries for the configured domain.
#[derive(Debug, Clone)]
pub struct Responder {
    domain: OwnedName,
    /// The RNAME field of the SOA record.
    mailbox: OwnedName,
    ttl: Ttl,
    negative_ttl: Ttl,
    zones: Vec<ZoneNetwork>,
}

/// The source and transport of a query.
#[derive(Debug, Clone, Copy)]
pub struct Asker {
    pub address: IpAddr,
    pub transport: Transport,
    /// Seed for shuffling records.
    pub seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Responses are capped at this size in bytes, even if the client advertises a larger payload size.
    Udp {
        largest: usize,
    },
    Tcp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub message: Vec<u8>,
    pub question: DnsQuestionType,
    pub result: DnsResult,
}

/// The EDNS parameters of a query.
#[derive(Debug, Clone, Copy)]
struct Edns {
    version: u8,
    takes_bytes: usize,
    client_subnet: Option<ClientSubnet>,
}

/// Builds the parts common to all responses: header, question and OPT record.
struct Reply<'m> {
    request: &'m Message<[u8]>,
    question: Asked<'m>,
    edns: Option<Edns>,
    /// Maximum response size, excluding the OPT record.
    largest: usize,
    is_tcp: bool,
}

impl Responder {
    /// # Panics
    /// If the DNS domain is invalid, which configuration validation rules out.
    pub fn new(config: &Config) -> Self {
        let domain = OwnedName::from_str(config.dns_domain.as_str()).expect("DNS domain was validated");
        Self {
            mailbox: endpoints::below("hostmaster", &domain).expect("DNS domain length was validated"),
            domain,
            ttl: Ttl::from_secs(config.dns_ttl),
            negative_ttl: Ttl::from_secs(config.dns_ttl.min(MAX_NEGATIVE_TTL_SECS)),
            zones: config.dns_zone_networks.to_vec(),
        }
    }

    /// Returns `None` if the message is shorter than a header or is itself a response. Without a view the
    /// node is not ready and returns SERVFAIL, so that the client tries another server.
    pub fn answer(&self, message: &[u8], view: Option<&View>, asker: &Asker) -> Option<Answer> {
        let request = Message::from_slice(message).ok().filter(|request| !request.header().qr())?;
        let question = match request.sole_question() {
            Ok(question) if request.header().opcode() == Opcode::QUERY => question,
            Ok(_) => return Some(malformed(request, Rcode::NOTIMP)),
            Err(_) => return Some(malformed(request, Rcode::FORMERR)),
        };
        let kind = question_type(question.qtype());
        let reply = Reply::new(request, question, asker.transport);
        let (message, result) = self.reply(&reply, view, asker);
        Some(Answer { message, question: kind, result })
    }

    fn reply(&self, reply: &Reply<'_>, view: Option<&View>, asker: &Asker) -> (Vec<u8>, DnsResult) {
        let (class, wanted) = (reply.question.qclass(), reply.question.qtype());
        if reply.edns.is_some_and(|edns| edns.version > 0) {
            return (reply.finish(reply.start(Rcode::NOERROR).additional(), 0), DnsResult::Refused);
        }
        let is_served =
            matches!(class, Class::IN | Class::ANY) && !matches!(wanted, Rtype::AXFR | Rtype::IXFR);
        let Some(labels) = self.below_domain(reply.question.qname()).filter(|_| is_served) else {
            return (reply.finish(reply.start(Rcode::REFUSED).additional(), 0), DnsResult::Refused);
        };
        let Some(view) = view else {
            return (reply.finish(reply.start(Rcode::SERVFAIL).additional(), 0), DnsResult::NotReady);
        };
        match find(view, &labels) {
            Found::Unknown => (self.nothing(reply, Rcode::NXDOMAIN, view), DnsResult::Unknown),
            Found::Between if labels.is_empty() && wanted == Rtype::SOA => {
                let mut answer = reply.start(Rcode::NOERROR);
                let pushed = answer.push((&self.domain, self.negative_ttl, self.soa(view)));
                (reply.finish(answer.additional(), 0), result(pushed.is_err()))
            }
            Found::Between => (self.nothing(reply, Rcode::NOERROR, view), DnsResult::Empty),
            Found::Target(address) => {
                let is_wanted = wanted == if address.is_ipv4() { Rtype::A } else { Rtype::AAAA };
                let records = is_wanted.then(|| self.addresses(reply, &[address]));
                records.unwrap_or_else(|| (self.nothing(reply, Rcode::NOERROR, view), DnsResult::Empty))
            }
            Found::Service { endpoints, port } => {
                // A CNAME must be the only record for its name, so SRV-form names never get one.
                if port.is_none()
                    && let Some(host) = endpoints::alias(&endpoints)
                {
                    return self.alias(reply, host);
                }
                let port = port.unwrap_or(ServicePort::Usual);
                let records = match wanted {
                    Rtype::A => self.hosts(reply, &endpoints, IpAddr::is_ipv4, asker.seed),
                    Rtype::AAAA => self.hosts(reply, &endpoints, IpAddr::is_ipv6, asker.seed),
                    Rtype::SRV => self.services(reply, &endpoints, port, asker),
                    _ => None,
                };
                records.unwrap_or_else(|| (self.nothing(reply, Rcode::NOERROR, view), DnsResult::Empty))
            }
        }
    }

    /// Returns the normalized labels that precede the domain, or `None` if the name is outside it.
    fn below_domain(&self, name: &ParsedName<&[u8]>) -> Option<Vec<String>> {
        let count = name.label_count().checked_sub(self.domain.label_count())?;
        let labels = || name.iter().take(count).map(|label| folded(&String::from_utf8_lossy(label.as_ref())));
        name.ends_with(&self.domain).then(|| labels().collect())
    }

    fn alias(&self, reply: &Reply<'_>, host: OwnedName) -> (Vec<u8>, DnsResult) {
        let mut answer = reply.start(Rcode::NOERROR);
        let pushed = answer.push((reply.question.qname(), self.ttl, Cname::new(host)));
        let is_cut = reply.mark_if_cut(&mut answer, pushed);
        (reply.finish(answer.additional(), 0), result(is_cut))
    }

    /// Returns `None` if no instance has an address of this family.
    fn hosts(
        &self,
        reply: &Reply<'_>,
        endpoints: &[&Endpoint],
        is_wanted: fn(&IpAddr) -> bool,
        seed: u64,
    ) -> Option<(Vec<u8>, DnsResult)> {
        let addresses = endpoints::addresses(endpoints, is_wanted, seed);
        (!addresses.is_empty()).then(|| self.addresses(reply, &addresses))
    }

    fn addresses(&self, reply: &Reply<'_>, addresses: &[IpAddr]) -> (Vec<u8>, DnsResult) {
        let mut answer = reply.start(Rcode::NOERROR);
        let owner = reply.question.qname();
        let pushed = addresses.iter().try_for_each(|ip| push_address(&mut answer, owner, self.ttl, *ip));
        let is_cut = reply.mark_if_cut(&mut answer, pushed);
        (reply.finish(answer.additional(), 0), result(is_cut))
    }

    /// Returns `None` if no instance exposes the port.
    fn services(
        &self,
        reply: &Reply<'_>,
        endpoints: &[&Endpoint],
        port: ServicePort,
        asker: &Asker,
    ) -> Option<(Vec<u8>, DnsResult)> {
        let subnet = reply.edns.and_then(|edns| edns.client_subnet).filter(|it| it.source_prefix_len() > 0);
        let zone = self.zone_of(subnet.map_or(asker.address, |subnet| subnet.addr()));
        let mut services = endpoints::services(endpoints, port, &self.domain, zone, asker.seed);
        if services.is_empty() {
            return None;
        }
        let mut answer = reply.start(Rcode::NOERROR);
        let mut written = 0;
        let pushed = services.iter().try_for_each(|it| {
            let record = Srv::new(it.priority, it.weight, it.port, &it.target);
            answer.push((reply.question.qname(), self.ttl, record)).map(|()| written += 1)
        });
        let is_cut = reply.mark_if_cut(&mut answer, pushed);
        let mut additional = answer.additional();
        // Additional records are best effort: clients look up the addresses that do not fit.
        services.truncate(written);
        let mut known = services.iter().filter_map(|it| Some((&it.target, it.address?)));
        let _ = known.try_for_each(|(target, ip)| push_address(&mut additional, target, self.ttl, ip));
        // With zones configured, the response is specific to the client subnet (ECS scope, RFC 7871).
        let scope = if self.zones.is_empty() { 0 } else { subnet.map_or(0, |it| it.source_prefix_len()) };
        Some((reply.finish(additional, scope), result(is_cut)))
    }

    /// Returns the zone of the longest matching prefix.
    fn zone_of(&self, address: IpAddr) -> Option<&str> {
        let networks = self.zones.iter().filter(|zone| zone.network.contains(address));
        networks.max_by_key(|zone| zone.network.bits()).map(|zone| zone.zone.as_str())
    }

    /// Builds a negative response, with an SOA record for negative caching. ANY queries get a minimal HINFO
    /// record instead (RFC 8482), because an empty response would imply that the name has no records at all.
    fn nothing(&self, reply: &Reply<'_>, rcode: Rcode, view: &View) -> Vec<u8> {
        if rcode == Rcode::NOERROR && reply.question.qtype() == Rtype::ANY {
            let mut answer = reply.start(rcode);
            let text = |text: &'static str| CharStr::from_octets(text.as_bytes()).expect("under 256 bytes");
            let record = Hinfo::new(text("RFC8482"), text(""));
            // Cannot fail: the record is only a few bytes.
            let _ = answer.push((reply.question.qname(), self.negative_ttl, record));
            return reply.finish(answer.additional(), 0);
        }
        let mut authority = reply.start(rcode).authority();
        // Cannot fail: the length of the domain is bounded.
        let _ = authority.push((&self.domain, self.negative_ttl, self.soa(view)));
        reply.finish(authority.additional(), 0)
    }

    fn soa(&self, view: &View) -> Soa<&OwnedName> {
        // Truncation is intended: serial numbers wrap around.
        let serial = Serial(view.index() as u32);
        Soa::new(&self.domain, &self.mailbox, serial, SECONDARY, SECONDARY, SECONDARY, self.negative_ttl)
    }
}

impl Edns {
    /// Sizes of an OPT record without options, and of a client subnet option without its address.
    const OPT_BYTES: usize = 11;
    const SUBNET_BYTES: usize = 8;

    fn of(request: &Message<[u8]>) -> Option<Self> {
        let record = request.opt()?;
        Some(Self {
            version: record.version(),
            takes_bytes: record.udp_payload_size().into(),
            client_subnet: record.opt().client_subnet(),
        })
    }

    /// Size of the OPT record in the response.
    fn answer_bytes(&self) -> usize {
        let subnet = |it: ClientSubnet| Self::SUBNET_BYTES + usize::from(it.source_prefix_len()).div_ceil(8);
        Self::OPT_BYTES + self.client_subnet.map_or(0, subnet)
    }
}

impl<'m> Reply<'m> {
    fn new(request: &'m Message<[u8]>, question: Asked<'m>, transport: Transport) -> Self {
        let edns = Edns::of(request);
        let takes = edns.map_or(PLAIN_BYTES, |edns| edns.takes_bytes.max(PLAIN_BYTES));
        let bytes = match transport {
            Transport::Udp { largest } => takes.min(largest),
            Transport::Tcp => usize::from(u16::MAX),
        };
        let largest = bytes - edns.map_or(0, |edns| edns.answer_bytes());
        Self { request, question, edns, largest, is_tcp: transport == Transport::Tcp }
    }

    /// Starts a response that echoes the query's header and question.
    fn start(&self, rcode: Rcode) -> AnswerBuilder<Target> {
        let mut answer = empty_message().start_error(self.request, rcode);
        answer.header_mut().set_aa(matches!(rcode, Rcode::NOERROR | Rcode::NXDOMAIN));
        // The push limit is exclusive.
        answer.set_push_limit(self.largest + 1);
        answer
    }

    /// Returns whether records were dropped, and sets the TC bit so that a UDP client retries over TCP. A TCP
    /// client cannot get more, so it receives the records that fit without the TC bit.
    fn mark_if_cut(&self, answer: &mut AnswerBuilder<Target>, pushed: Result<(), PushError>) -> bool {
        answer.header_mut().set_tc(pushed.is_err() && !self.is_tcp);
        pushed.is_err()
    }

    /// Appends an OPT record if the query had one. `scope` is the ECS scope prefix length.
    fn finish(&self, mut additional: AdditionalBuilder<Target>, scope: u8) -> Vec<u8> {
        additional.clear_push_limit();
        if let Some(edns) = self.edns {
            let pushed = additional.opt(|opt| {
                opt.set_udp_payload_size(MAX_QUESTION_BYTES as u16);
                if edns.version > 0 {
                    opt.set_rcode(OptRcode::BADVERS);
                }
                match edns.client_subnet {
                    Some(subnet) => opt.client_subnet(subnet.source_prefix_len(), scope, subnet.addr()),
                    None => Ok(()),
                }
            });
            debug_assert!(pushed.is_ok(), "push cannot fail without a limit");
        }
        additional.finish().into_target()
    }
}

/// Builds an empty truncated response, which makes the client retry over TCP. Never larger than the query.
pub fn ask_by_tcp(message: &[u8]) -> Option<Vec<u8>> {
    let request = Message::from_slice(message).ok()?;
    let mut answer = empty_message().start_error(request, Rcode::NOERROR);
    answer.header_mut().set_tc(true);
    let mut additional = answer.additional();
    if request.opt().is_some() {
        let own_size = additional.opt(|opt| {
            opt.set_udp_payload_size(MAX_QUESTION_BYTES as u16);
            Ok(())
        });
        own_size.ok()?;
    }
    let answer = additional.finish().into_target();
    (answer.len() <= message.len()).then_some(answer)
}

/// Builds a header-only error response.
fn malformed(request: &Message<[u8]>, rcode: Rcode) -> Answer {
    let mut builder = empty_message();
    let (header, asked) = (builder.header_mut(), request.header());
    header.set_id(asked.id());
    header.set_qr(true);
    header.set_opcode(asked.opcode());
    header.set_rd(asked.rd());
    header.set_rcode(rcode);
    let message = builder.finish().into_target();
    Answer { message, question: DnsQuestionType::Other, result: DnsResult::Malformed }
}

fn empty_message() -> MessageBuilder<Target> {
    let Ok(builder) = MessageBuilder::from_target(StaticCompressor::new(Vec::with_capacity(PLAIN_BYTES)));
    builder
}

fn push_address(
    section: &mut impl RecordSectionBuilder<Target>,
    owner: impl ToName,
    ttl: Ttl,
    address: IpAddr,
) -> Result<(), PushError> {
    match address {
        IpAddr::V4(address) => section.push((owner, ttl, A::new(address))),
        IpAddr::V6(address) => section.push((owner, ttl, Aaaa::new(address))),
    }
}

fn result(is_cut: bool) -> DnsResult {
    if is_cut { DnsResult::Truncated } else { DnsResult::Answered }
}

fn question_type(wanted: Rtype) -> DnsQuestionType {
    match wanted {
        Rtype::A => DnsQuestionType::A,
        Rtype::AAAA => DnsQuestionType::Aaaa,
        Rtype::SRV => DnsQuestionType::Srv,
        _ => DnsQuestionType::Other,
    }
}
