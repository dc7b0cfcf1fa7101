//! Judges the served certificates as a client would, except for their issuer. No I/O.
//!
//! A bad certificate stays in use, because a CDN in front may accept it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::ingress::table::{KeyPair, RouteTable};
use orc_host::ingress::{CertificateState, RouteReport};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

use crate::certificates::renewal::{Period, dns_names, wildcard_of, with_leaf};

const EXPIRY_NOTICE: Duration = Duration::from_secs(21 * 86_400);

type Certificates = BTreeMap<String, KeyPair>;

/// The certificate that the proxy presents for `host`.
pub(crate) fn served<'a>(certificates: &'a Certificates, host: &str) -> Option<&'a KeyPair> {
    certificates
        .get(host)
        .or(certificates.get(&wildcard_of(host)))
        .or(certificates.get(""))
}

pub(crate) fn has_valid_certificate(certificates: &Certificates, host: &str, now: Time) -> bool {
    served(certificates, host).is_some_and(|pair| verify(certificates, pair, host, now).is_ok())
}

fn verify(certificates: &Certificates, pair: &KeyPair, host: &str, now: Time) -> Result<Period> {
    let (period, names) = (Period::from_certificate(pair)?, dns_names(pair));
    // A Gateway's wildcard listener may have one certificate for each name below it.
    let is_below = |name: &str| {
        certificates.contains_key(name)
            && host
                .strip_prefix('*')
                .is_some_and(|domain| name.ends_with(domain))
    };
    let address = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>()
        .ok();
    let has_name = match address {
        Some(address) => with_leaf(pair, |leaf| has_address(leaf, address))?,
        None => {
            host == "*"
                || names
                    .iter()
                    .any(|name| name == host || *name == wildcard_of(host) || is_below(name))
        }
    };
    let problem = if period.end < now {
        format!("expired at {}", period.end)
    } else if period.start.is_far_ahead_of(now) {
        format!("is not valid before {}", period.start)
    } else if !with_leaf(pair, is_for_servers)? {
        "lacks serverAuth in extendedKeyUsage".to_owned()
    } else if has_name {
        return Ok(period);
    } else if let Some(address) = address {
        format!("lacks IP:{address} in subjectAltName")
    } else if names.is_empty() {
        "has no DNS name in subjectAltName".to_owned()
    } else {
        format!("is valid only for {}", names.join(", "))
    };
    Err(Error::invalid(format!(
        "the certificate of {host} {problem}"
    )))
}

fn has_address(leaf: &X509Certificate<'_>, address: IpAddr) -> bool {
    let octets = match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let extension = leaf.subject_alternative_name().ok().flatten();
    let mut names = extension
        .iter()
        .flat_map(|extension| &extension.value.general_names);
    names.any(|name| matches!(name, GeneralName::IPAddress(found) if *found == octets.as_slice()))
}

/// Without the extension, a certificate serves any purpose (RFC 5280, section 4.2.1.12).
fn is_for_servers(leaf: &X509Certificate<'_>) -> bool {
    let usage = leaf.extended_key_usage().ok().flatten();
    usage.is_none_or(|usage| usage.value.server_auth)
}

/// Describes the first CA certificate of the chain that is not valid now, or expires soon and before the leaf.
/// That is no error, because clients may find another path, as around an expired cross-signed root.
fn chain_warning(pair: &KeyPair, now: Time) -> Option<String> {
    let leaf = Period::from_certificate(pair).ok()?;
    let chain = Pem::iter_from_buffer(pair.chain.as_bytes()).map_while(std::result::Result::ok);
    chain.skip(1).find_map(|pem| {
        let member = pem.parse_x509().ok()?;
        let (Period { start, end }, name) = (Period::from_x509(&member), member.subject());
        if end < now {
            Some(format!("{name} expired at {end}"))
        } else if start.is_far_ahead_of(now) {
            Some(format!("{name} is not valid before {start}"))
        } else if end < leaf.end && end.since(now) < EXPIRY_NOTICE {
            Some(format!("{name} expires at {end}"))
        } else {
            None
        }
    })
}

/// Adds invalid and expiring certificates to the status of their routes. `is_renewed` says whether another
/// program renews a secret's certificate, which is then reported only when its renewal is overdue.
pub fn report_certificates(
    table: &RouteTable,
    report: &mut RouteReport,
    now: Time,
    is_renewed: impl Fn(&KeyPair) -> bool,
) {
    let none = Certificates::new();
    for route in &mut report.routes {
        // Only the listener of a Gateway can have several certificates.
        let is_of_gateway = match Vec::from_iter(route.name.split('/'))[..] {
            [kind, _, _] => kind != "ingress" && kind != "service",
            _ => false,
        };
        let others = if is_of_gateway {
            &table.certificates
        } else {
            &none
        };
        for (host, state) in &route.certificates {
            let hint = match state {
                CertificateState::Secret => "replace it in the route's secret",
                CertificateState::Failed(_) => "its renewal failed",
                CertificateState::Acme => "its renewal is pending",
                CertificateState::Local | CertificateState::Ordering => continue,
            };
            let Some(pair) = served(&table.certificates, host) else {
                continue;
            };
            if *state == CertificateState::Secret
                && let Some(problem) = chain_warning(pair, now)
            {
                let warning = format!("in the certificate chain of {host}, {problem}: {hint}");
                route.certificate_warnings.push(warning);
            }
            match verify(others, pair, host, now) {
                Ok(_) if *state == CertificateState::Acme => {}
                Ok(Period { start, end }) => {
                    let left = end.since(now);
                    if left < EXPIRY_NOTICE && (left < end.since(start) / 4 || !is_renewed(pair)) {
                        let warning = format!("the certificate of {host} expires at {end}: {hint}");
                        route.certificate_warnings.push(warning);
                    }
                }
                Err(error) => route.certificate_errors.push(format!("{error}: {hint}")),
            }
        }
        route.errors.extend_from_slice(&route.certificate_errors);
        route.notes.extend_from_slice(&route.certificate_warnings);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_needs_a_wildcard_certificate_except_on_a_gateway() {
        let pair = crate::fixture::certificate("www.a.test", 90);
        let table = RouteTable {
            certificates: ["www.a.test", "*.a.test"]
                .map(|name| (name.to_owned(), pair.clone()))
                .into(),
            ..RouteTable::default()
        };
        for (name, errors) in [
            ("shop/web", 1),
            ("ingress/shop/web", 1),
            ("httproute/shop/web", 0),
        ] {
            let mut report = RouteReport::default();
            report.routes.push(orc_host::ingress::RouteStatus {
                name: name.to_owned(),
                certificates: [("*.a.test".to_owned(), CertificateState::Secret)].into(),
                ..Default::default()
            });
            report_certificates(&table, &mut report, crate::fixture::day(2), |_| false);
            assert_eq!(report.routes[0].certificate_errors.len(), errors, "{name}");
        }
    }

    #[test]
    fn an_automatic_certificate_is_reported_once_it_has_expired() {
        let table = RouteTable {
            certificates: [(
                "a.test".to_owned(),
                crate::fixture::certificate("a.test", 6),
            )]
            .into(),
            ..RouteTable::default()
        };
        for (day, errors) in [(2, 0), (7, 1)] {
            let mut report = RouteReport::default();
            report.routes.push(orc_host::ingress::RouteStatus {
                certificates: [("a.test".to_owned(), CertificateState::Acme)].into(),
                ..Default::default()
            });
            report_certificates(&table, &mut report, crate::fixture::day(day), |_| false);
            let route = &report.routes[0];
            assert_eq!((route.errors.len(), route.notes.len()), (errors, 0));
        }
    }

    #[test]
    fn wrong_and_expiring_certificates_are_reported() {
        for (name, host, day, is_renewed, error, warns) in [
            ("a.test", "a.test", 10, false, "", false),
            ("*.a.test", "b.a.test", 10, false, "", false),
            ("*.a.test", "*.a.test", 10, false, "", false),
            ("a.test", "*", 10, false, "", false),
            ("*.a.test", "a.test", 10, false, "only for *.a.test", false),
            ("*.a.test", "c.b.a.test", 10, false, "only for", false),
            ("b.a.test", "*.a.test", 10, false, "only for", false),
            ("192.0.2.1", "192.0.2.1", 10, false, "", false),
            ("2001:db8::1", "[2001:db8::1]", 10, false, "", false),
            ("192.0.2.2", "192.0.2.1", 10, false, "lacks IP:", false),
            ("a.test", "192.0.2.1", 10, false, "lacks IP:", false),
            ("192.0.2.1", "a.test", 10, false, "no DNS name", false),
            ("a.test", "a.test", 0, false, "not valid before", false),
            ("a.test", "a.test", 26, false, "", true),
            ("a.test", "a.test", 31, true, "", false),
            ("a.test", "a.test", 40, true, "", true),
            ("a.test", "a.test", 47, false, "expired at", false),
        ] {
            let table = RouteTable {
                certificates: [(host.to_owned(), crate::fixture::certificate(name, 46))].into(),
                ..RouteTable::default()
            };
            let mut report = RouteReport::default();
            report.routes.push(orc_host::ingress::RouteStatus {
                certificates: [(host.to_owned(), CertificateState::Secret)].into(),
                ..Default::default()
            });
            report_certificates(&table, &mut report, crate::fixture::day(day), |_| {
                is_renewed
            });
            let route = &report.routes[0];
            assert_eq!(route.errors.is_empty(), error.is_empty(), "{route:?}");
            assert!(route.errors.concat().contains(error), "{route:?}");
            assert_eq!(route.notes.len(), usize::from(warns), "{route:?}");
        }
    }

    #[test]
    fn the_dates_of_the_whole_chain_count() {
        let mut pair = crate::fixture::certificate("a.test", 90);
        pair.chain
            .push_str(&crate::fixture::certificate("ca.test", 40).chain);
        let on = |day| chain_warning(&pair, crate::fixture::day(day));
        assert!(on(0).unwrap().contains("not valid before"));
        assert_eq!(on(10), None);
        assert!(on(30).unwrap().contains("expires at"));
        assert!(on(41).unwrap().contains("expired at"));
    }

    #[test]
    fn a_client_certificate_is_invalid() {
        use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        for (usages, is_valid) in [
            (vec![ClientAuth], false),
            (vec![ClientAuth, ServerAuth], true),
        ] {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut params = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap();
            params.extended_key_usages = usages;
            params.not_after = rcgen::date_time_ymd(2000, 1, 1);
            let pair = KeyPair {
                chain: params.self_signed(&key).unwrap().pem(),
                key: key.serialize_pem(),
            };
            let result = verify(
                &Certificates::new(),
                &pair,
                "a.test",
                crate::fixture::day(5000),
            );
            assert_eq!(result.is_ok(), is_valid);
        }
    }
}
