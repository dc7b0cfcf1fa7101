//! Encodes log entries for journald, syslog and Fluentd, with the fields that Docker's drivers send.

use std::collections::BTreeMap;

use orc_base::{Id, Time};

use crate::log::format::Stream;
use crate::log::lines::stream_name;
use crate::spec::{Collector, Endpoint, Protocol, SyslogFormat};
use crate::sys::linux;

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// One datagram, or one frame on a stream.
pub(super) struct Message {
    pub(super) bytes: Vec<u8>,
    /// The ID that the collector must acknowledge.
    pub(super) ack: Option<Id>,
}

pub(super) struct Encoder {
    protocol: Protocol,
    over_tls: bool,
    /// The number of entries so far.
    count: u64,
    /// For each stream, the latest part of an unfinished line.
    partials: [Option<PartialMeta>; 2],
}

/// Identifies a part of a line that was split.
#[derive(Clone)]
struct PartialMeta {
    id: Id,
    ordinal: u64,
    last: bool,
}

/// A line without its newline, or a part of one.
struct Entry<'a> {
    stream: Stream,
    at: Time,
    text: &'a [u8],
    partial: Option<PartialMeta>,
}

impl Encoder {
    pub(super) fn new(collector: &Collector) -> Self {
        Self {
            protocol: collector.protocol.clone(),
            over_tls: matches!(collector.endpoints[..], [Endpoint::Tls(..)]),
            count: 0,
            partials: [None, None],
        }
    }

    /// Returns `None` for entries that the protocol omits: empty lines in syslog.
    pub(super) fn encode(&mut self, stream: Stream, time: Time, bytes: &[u8]) -> Option<Message> {
        let line = bytes.strip_suffix(b"\n");
        let entry = Entry {
            stream,
            at: time,
            text: line.unwrap_or(bytes),
            partial: self.next_partial(stream, line.is_some()),
        };
        self.count += 1;
        let mut ack = None;
        let bytes = match &self.protocol {
            Protocol::Journald { fields } => encode_journald(&entry, fields, self.count),
            Protocol::Syslog { .. } if entry.text.is_empty() => return None,
            Protocol::Syslog {
                format,
                facility,
                hostname,
                tag,
            } => {
                let priority = facility * 8 + severity(stream);
                let header = syslog_header(*format, priority, time, hostname, tag);
                let message = [header.as_bytes(), entry.text, b"\n"].concat();
                let is_rfc5424 =
                    matches!(format, SyslogFormat::Rfc5424 | SyslogFormat::Rfc5424Micro);
                if self.over_tls && is_rfc5424 {
                    // Octet counting, RFC 5425 section 4.3.
                    [format!("{} ", message.len()).into_bytes(), message].concat()
                } else {
                    message
                }
            }
            Protocol::Fluentd {
                tag,
                fields,
                sub_second,
                request_ack,
            } => {
                ack = request_ack.then(Id::random);
                encode_fluentd(&entry, tag, fields, *sub_second, ack.as_ref())
            }
        };
        Some(Message { bytes, ack })
    }

    fn next_partial(&mut self, stream: Stream, last: bool) -> Option<PartialMeta> {
        let unfinished = &mut self.partials[usize::from(stream == Stream::Stderr)];
        let (id, ordinal) = match unfinished.take() {
            Some(previous) => (previous.id, previous.ordinal + 1),
            None if last => return None,
            None => (Id::random(), 1),
        };
        let part = PartialMeta { id, ordinal, last };
        *unfinished = (!last).then(|| part.clone());
        Some(part)
    }
}

fn severity(stream: Stream) -> u8 {
    match stream {
        Stream::Stdout => 6,
        Stream::Stderr => 3,
    }
}

/// See "Native Journal Protocol" in systemd's documentation.
fn encode_journald(entry: &Entry<'_>, fields: &BTreeMap<String, String>, ordinal: u64) -> Vec<u8> {
    let mut out = Vec::new();
    let mut field = |name: &str, value: &[u8]| {
        out.extend_from_slice(name.as_bytes());
        if value.contains(&b'\n') {
            out.push(b'\n');
            out.extend((value.len() as u64).to_le_bytes());
        } else {
            out.push(b'=');
        }
        out.extend_from_slice(value);
        out.push(b'\n');
    };
    field("MESSAGE", entry.text);
    let mut text = |name: &str, value: &dyn ToString| field(name, value.to_string().as_bytes());
    text("PRIORITY", &severity(entry.stream));
    text("SYSLOG_TIMESTAMP", &entry.at);
    text("CONTAINER_LOG_ORDINAL", &ordinal);
    if let Some(part) = &entry.partial {
        text("CONTAINER_PARTIAL_ID", &part.id);
        text("CONTAINER_PARTIAL_ORDINAL", &part.ordinal);
        text("CONTAINER_PARTIAL_LAST", &part.last);
        if !part.last {
            text("CONTAINER_PARTIAL_MESSAGE", &true);
        }
    }
    for (name, value) in fields {
        field(name, value.as_bytes());
    }
    out
}

/// Times are local, because RFC 3164 has no time zone and receivers assume their own.
fn syslog_header(format: SyslogFormat, priority: u8, time: Time, host: &str, tag: &str) -> String {
    let (pid, local) = (std::process::id(), linux::local_time(time.secs()));
    let clock = format!(
        "{:02}:{:02}:{:02}",
        local.tm_hour, local.tm_min, local.tm_sec
    );
    let (month, day) = (local.tm_mon.unsigned_abs() as usize % 12, local.tm_mday);
    let stamp = format!("{} {day:2} {clock}", MONTHS[month]);
    let fraction = match format {
        SyslogFormat::Local => return format!("<{priority}>{stamp} {tag}[{pid}]: "),
        SyslogFormat::Rfc3164 => return format!("<{priority}>{stamp} {host} {tag}[{pid}]: "),
        SyslogFormat::Rfc5424 => String::new(),
        SyslogFormat::Rfc5424Micro => format!(".{:06}", subsec_nanos(time) / 1000),
    };
    let zone = match local.tm_gmtoff / 60 {
        0 => "Z".to_owned(),
        minutes => format!("{:+03}:{:02}", minutes / 60, minutes.abs() % 60),
    };
    let date = format!("{}-{:02}-{day:02}", local.tm_year + 1900, month + 1);
    format!("<{priority}>1 {date}T{clock}{fraction}{zone} {host} {tag} {pid} {tag} - ")
}

/// `[tag, time, record, options]` in MessagePack.
fn encode_fluentd(
    entry: &Entry<'_>,
    tag: &str,
    fields: &BTreeMap<String, String>,
    sub_second: bool,
    ack: Option<&Id>,
) -> Vec<u8> {
    const ARRAY_OF_FOUR: u8 = 0x94;
    const UINT32: u8 = 0xce;
    const EVENT_TIME: [u8; 2] = [0xd7, 0];
    let part = entry.partial.as_ref().map(|part| {
        [
            ("partial_message", true.to_string()),
            ("partial_id", part.id.to_string()),
            ("partial_ordinal", part.ordinal.to_string()),
            ("partial_last", part.last.to_string()),
        ]
    });
    let source = stream_name(entry.stream).as_bytes();
    let mut record = BTreeMap::from([("source", source), ("log", entry.text)]);
    for (name, value) in fields {
        record.insert(name, value.as_bytes());
    }
    for (name, value) in part.iter().flatten() {
        record.insert(name, value.as_bytes());
    }
    let mut out = vec![ARRAY_OF_FOUR];
    pack_string(&mut out, tag.as_bytes());
    let seconds = (entry.at.secs() as u32).to_be_bytes();
    if sub_second {
        out.extend(EVENT_TIME.into_iter().chain(seconds));
        out.extend(subsec_nanos(entry.at).to_be_bytes());
    } else {
        out.extend([UINT32].into_iter().chain(seconds));
    }
    pack_map(&mut out, &record);
    let options = ack.map(|id| ("chunk", id.as_str().as_bytes()));
    pack_map(&mut out, &options.into_iter().collect());
    out
}

fn pack_map(out: &mut Vec<u8>, map: &BTreeMap<&str, &[u8]>) {
    match map.len() {
        short @ ..16 => out.push(0x80 | short as u8),
        long => out.extend([0xdf].into_iter().chain((long as u32).to_be_bytes())),
    }
    for (name, value) in map {
        pack_string(out, name.as_bytes());
        pack_string(out, value);
    }
}

/// As in Docker, output that is not UTF-8 is sent unchanged.
fn pack_string(out: &mut Vec<u8>, text: &[u8]) {
    match text.len() {
        short @ ..32 => out.push(0xa0 | short as u8),
        medium @ ..0x1_0000 => out.extend([0xda].into_iter().chain((medium as u16).to_be_bytes())),
        long => out.extend([0xdb].into_iter().chain((long as u32).to_be_bytes())),
    }
    out.extend_from_slice(text);
}

fn subsec_nanos(time: Time) -> u32 {
    time.nanos().rem_euclid(1_000_000_000) as u32
}
