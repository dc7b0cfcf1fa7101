//! Limits a container's bandwidth with a token bucket on each end of its veth pairs: tc-tbf(8).

use std::os::fd::AsFd;

use orc_base::{Context, Error, Result};

use crate::kernel::netlink::{CREATE_OR_REPLACE, Message, Request};
use crate::kernel::netns;
use crate::kernel::route::Rtnetlink;
use crate::model::Sandbox;

/// `linux/pkt_sched.h`
const TC_H_ROOT: u32 = u32::MAX;
const TC_LINKLAYER_ETHERNET: u8 = 1;
const TCA_TBF_PARMS: u16 = 1;
const TCA_TBF_RATE64: u16 = 4;
const TCA_TBF_BURST: u16 = 6;
/// The bucket holds 10 ms of traffic, and the queue 100 ms.
const BURST_DIVISOR: u64 = 100;
const QUEUE_DIVISOR: u64 = 10;

/// `rates` are the bits per second to and from the container.
pub(crate) fn limit(sandbox: &Sandbox, [inbound, outbound]: [Option<u64>; 2]) -> Result<()> {
    for endpoint in &sandbox.endpoints {
        if let Some(bits_per_second) = inbound {
            if endpoint.underlay.is_some() {
                return Err(Error::unsupported(
                    "inbound bandwidth cannot be limited on a macvlan or ipvlan network",
                ));
            }
            limit_egress(&endpoint.veth, bits_per_second)?;
        }
        if let Some(bits_per_second) = outbound {
            let namespace = netns::open(&sandbox.namespace)?;
            netns::run_in(namespace.as_fd(), || {
                limit_egress(&endpoint.interface, bits_per_second)
            })?;
        }
    }
    Ok(())
}

/// Limits the egress rate of a link in this thread's network namespace.
fn limit_egress(name: &str, bits_per_second: u64) -> Result<()> {
    let mut routes = Rtnetlink::open()?;
    let link = routes.link(name)?;
    let link = link.ok_or_else(|| Error::not_found(format!("no interface {name}")))?;
    let (rate, clamp) = (bits_per_second / 8, |bytes| {
        u32::try_from(bytes).unwrap_or(u32::MAX)
    });
    // A packet that is larger than the bucket would never be sent.
    let burst = (rate / BURST_DIVISOR).max(u64::from(link.mtu) * 4);
    let queue = (rate / QUEUE_DIVISOR).max(burst * 4);
    // `struct tcmsg`: family, ifindex, handle, parent, info.
    let header = [0, link.index, 0, TC_H_ROOT, 0]
        .map(u32::to_ne_bytes)
        .concat();
    // `struct tc_tbf_qopt`: rate, peak rate (none), limit, and two fields that `TCA_TBF_BURST` overrides.
    let first = u32::from_ne_bytes([0, TC_LINKLAYER_ETHERNET, 0, 0]);
    let parameters = [first, 0, clamp(rate), 0, 0, 0, clamp(queue), 0, 0];
    let mut message = Message::new(libc::RTM_NEWQDISC, CREATE_OR_REPLACE).family_header(&header);
    message
        .put_str(libc::TCA_KIND, "tbf")
        .put_nested(libc::TCA_OPTIONS, |options| {
            options
                .put(TCA_TBF_PARMS, &parameters.map(u32::to_ne_bytes).concat())
                .put(TCA_TBF_RATE64, &rate.to_ne_bytes())
                .put_u32(TCA_TBF_BURST, clamp(burst));
        });
    routes
        .apply(vec![Request::new(
            format!("add a tbf qdisc to {name}"),
            message,
        )])
        .context(|| "limit the bandwidth")
}
