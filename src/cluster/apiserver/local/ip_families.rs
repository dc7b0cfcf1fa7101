//! The IP families of Services, as in <https://kubernetes.io/docs/concepts/services-networking/dual-stack/>.
//!
//! An IPv6 cluster IP is an address of the IPv4 service range embedded in the cluster's /96 prefix, and it
//! claims that IPv4 address. Both families therefore share one allocator.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_kube::field::{Causes, Path};
use orc_kube::kinds::SERVICE;
use orc_kube::{Object, Result, Status};
use serde_json::json;

use crate::local::settings::Settings;

const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];
const POLICIES: [&str; 3] = ["PreferDualStack", "RequireDualStack", "SingleStack"];

/// Fills in `ipFamilies` and `clusterIPs`. `is_allocated` means that an IPv4 `clusterIP` was just allocated.
pub(crate) fn assign(
    settings: &Settings,
    service: &mut Object,
    old: Option<&Object>,
    is_allocated: bool,
) -> Result<()> {
    let mut causes = Causes::default();
    match settings.ipv6_prefix {
        _ if service.text(&["spec", "type"]) == "ExternalName" => {}
        None => check_single_stack(service, &mut causes),
        Some(prefix) => {
            let (mut families, mut addresses) = families_and_ips(Some(service));
            complete_families(service, old, &mut families, &mut addresses, &mut causes);
            if is_allocated && families[0] == "IPv6" {
                addresses[0] = in_other_family(prefix, &addresses[0]);
                service.set(&["spec", "clusterIP"], addresses[0].as_str());
            }
            if addresses.first().is_some_and(|first| first != "None") {
                let old_second = families_and_ips(old).1.get(1).cloned();
                if families.len() == 2 && addresses.len() == 1 {
                    let second = old_second
                        .clone()
                        .unwrap_or_else(|| in_other_family(prefix, &addresses[0]));
                    addresses.push(second);
                }
                check_addresses(settings, prefix, &families, &addresses, &mut causes);
                if old_second.is_some_and(|old_second| {
                    addresses.get(1).is_some_and(|second| *second != old_second)
                }) {
                    causes.invalid(
                        &path("clusterIPs").index(1),
                        addresses.clone(),
                        "may not change once set",
                    );
                }
                service.set(&["spec", "clusterIPs"], json!(addresses));
            }
            service.set(&["spec", "ipFamilies"], json!(families));
        }
    }
    if causes.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&SERVICE, service.name(), causes))
}

fn path(field: &str) -> Path {
    Path::new("spec").child(field)
}

/// Returns `ipFamilies`, which is never empty, and `clusterIPs`.
fn families_and_ips(service: Option<&Object>) -> (Vec<String>, Vec<String>) {
    let list = |field| -> Vec<String> {
        let items = service
            .into_iter()
            .flat_map(|service| service.list(&["spec", field]));
        items
            .map(|item| item.as_str().unwrap_or_default().to_owned())
            .collect()
    };
    let families = Some(list("ipFamilies")).filter(|families| !families.is_empty());
    (
        families.unwrap_or_else(|| vec![FAMILIES[0].to_owned()]),
        list("clusterIPs"),
    )
}

fn check_single_stack(service: &Object, causes: &mut Causes) {
    if service.text(&["spec", "ipFamilyPolicy"]) == "RequireDualStack" {
        let message = "this cluster is not configured for dual-stack services";
        causes.invalid(&path("ipFamilyPolicy"), "RequireDualStack", message);
    }
    // A headless service without a selector needs no address of any family.
    let is_manual = service.text(&["spec", "clusterIP"]) == "None"
        && service
            .at(&["spec", "selector"])
            .is_none_or(|selector| selector.is_null());
    if families_and_ips(Some(service)).0[0] == "IPv6" && !is_manual {
        causes.invalid(
            &path("ipFamilies").index(0),
            "IPv6",
            "not configured on this cluster",
        );
    }
}

fn complete_families(
    service: &Object,
    old: Option<&Object>,
    families: &mut Vec<String>,
    addresses: &mut Vec<String>,
    causes: &mut Causes,
) {
    for (index, family) in families.iter().enumerate() {
        let field_path = path("ipFamilies").index(index);
        check_one_of(family, &FAMILIES, &field_path, causes);
        if families[..index].contains(family) {
            causes.duplicate(&field_path, family.as_str());
        }
    }
    let policy = service.text(&["spec", "ipFamilyPolicy"]);
    check_one_of(policy, &POLICIES, &path("ipFamilyPolicy"), causes);
    if policy != "SingleStack" {
        if families.len() == 1 {
            families.push(FAMILIES[usize::from(families[0] == "IPv4")].to_owned());
        }
        return;
    }
    // Changing to SingleStack releases the second address, unless the client also changed the lists.
    let (old_families, old_addresses) = families_and_ips(old);
    for (list, old_list, label) in [
        (families, old_families, "IP families"),
        (addresses, old_addresses, "cluster IPs"),
    ] {
        if list.len() > 1 && *list != old_list {
            let message = format!(
                "must be 'RequireDualStack' or 'PreferDualStack' when multiple {label} are specified"
            );
            causes.invalid(&path("ipFamilyPolicy"), policy, &message);
        }
        list.truncate(1);
    }
}

fn check_one_of(value: &str, allowed: &[&str], field_path: &Path, causes: &mut Causes) {
    if !allowed.contains(&value) {
        causes.unsupported(field_path, value, allowed);
    }
}

fn check_addresses(
    settings: &Settings,
    prefix: Ipv6Addr,
    families: &[String],
    addresses: &[String],
    causes: &mut Causes,
) {
    for (index, text) in addresses.iter().enumerate() {
        let message = match (text.parse(), families.get(index).map(String::as_str)) {
            (_, None) => "may only hold up to 2 values".to_owned(),
            (Err(_), _) => "must be a valid IP address".to_owned(),
            (Ok(IpAddr::V4(_)), Some("IPv4")) => continue,
            (Ok(IpAddr::V6(address)), Some("IPv6")) => {
                let range = settings.service_network;
                if embed(prefix, low_bits(address)) == address && range.is_host(low_bits(address)) {
                    continue;
                }
                format!(
                    "failed to allocate IP {text}: the provided IP ({text}) is not in the valid range. The range of valid IPs is {}/{}",
                    embed(prefix, range.address()),
                    range.prefix() + 96
                )
            }
            (Ok(_), Some(family)) => {
                format!("expected an {family} address as indicated by `ipFamilies[{index}]`")
            }
        };
        causes.invalid(&path("clusterIPs").index(index), text.as_str(), &message);
    }
}

/// The same address in the other family.
fn in_other_family(prefix: Ipv6Addr, text: &str) -> String {
    match text.parse() {
        Ok(IpAddr::V4(address)) => embed(prefix, address).to_string(),
        Ok(IpAddr::V6(address)) => low_bits(address).to_string(),
        Err(_) => text.to_owned(),
    }
}

pub(crate) fn embed(prefix: Ipv6Addr, address: Ipv4Addr) -> Ipv6Addr {
    (prefix.to_bits() | u128::from(address.to_bits())).into()
}

fn low_bits(address: Ipv6Addr) -> Ipv4Addr {
    (address.to_bits() as u32).into()
}
