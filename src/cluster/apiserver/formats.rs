//! The string formats of OpenAPI schemas, which custom resources and CEL check.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_kube::names;
use regex::Regex;

/// The formats that Kubernetes knows, but whose values orc does not check.
const UNCHECKED: [&str; 6] = [
    "creditcard",
    "isbn",
    "isbn10",
    "isbn13",
    "password",
    "rgbcolor",
];

static PATTERNS: LazyLock<[(&str, Regex); 12]> = LazyLock::new(|| {
    let uuid = |version: &str, variant: &str| {
        format!("^H{{8}}-?H{{4}}-?{version}H{{3}}-?{variant}H{{3}}-?H{{12}}$")
    };
    [
        ("bsonobjectid", "^H{24}$".to_owned()),
        (
            "duration",
            "^[-+]?0$|[0-9][. ]*([nuµμm]?s|nano|[mhdw])".to_owned(),
        ),
        ("email", "^.+@[^@ ]+$".to_owned()),
        ("hexcolor", "^#?(H{3}|H{6})$".to_owned()),
        ("hostname", r"^[^-. _/:][^ _/:]*$".to_owned()),
        (
            "mac",
            r"^(H{2}([-:]H{2}){5,19}|H{4}(\.H{4}){2,9})$".to_owned(),
        ),
        ("ssn", "^[0-9]{3}[- ]?[0-9]{2}[- ]?[0-9]{4}$".to_owned()),
        ("uri", r"^(/|\*$|[a-z][-+.a-z0-9]*:)".to_owned()),
        ("uuid", uuid("H", "H")),
        ("uuid3", uuid("3", "H")),
        ("uuid4", uuid("4", "[89ab]")),
        ("uuid5", uuid("5", "[89ab]")),
    ]
    .map(|(name, pattern)| {
        let pattern = format!("(?i){}", pattern.replace('H', "[0-9a-f]"));
        (name, Regex::new(&pattern).expect("the pattern is valid"))
    })
});

/// Whether `text` has the format. `None` if Kubernetes does not know the format.
pub(crate) fn has_format(format: &str, text: &str) -> Option<bool> {
    Some(match format.replace('-', "").as_str() {
        "byte" => BASE64_STANDARD.decode(text).is_ok(),
        "cidr" => text.parse::<ipnet::IpNet>().is_ok(),
        "date" => text.len() == 10 && text.parse::<chrono::NaiveDate>().is_ok(),
        "datetime" => !text.contains(' ') && chrono::DateTime::parse_from_rfc3339(text).is_ok(),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "k8slongname" => names::subdomain(text).is_empty(),
        "k8sshortname" => names::label(text).is_empty(),
        name if UNCHECKED.contains(&name) => true,
        name => PATTERNS
            .iter()
            .find(|(known, _)| *known == name)?
            .1
            .is_match(text),
    })
}
