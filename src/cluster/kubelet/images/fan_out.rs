//! Limits how often a node sends an image. It serves the first nodes that ask, and refers the others to
//! those, so an image spreads along a tree. No I/O.

use std::collections::HashMap;
use std::time::Duration;

use orc_base::Time;

const FAN_OUT: usize = 2;
/// Recipients may remove the image or leave, so they are forgotten this long after the last request.
const RETENTION: Duration = Duration::from_secs(600);

/// The recent recipients of each image.
#[derive(Default)]
pub(crate) struct FanOut(HashMap<String, Recipients>);

#[derive(Default)]
struct Recipients {
    nodes: Vec<String>,
    last_request: Time,
}

impl FanOut {
    /// The node that `caller` should ask for `image`, or `None` if this node sends it.
    pub(crate) fn refer(&mut self, image: String, caller: &str, now: Time) -> Option<String> {
        self.0
            .retain(|_, recipients| now.since(recipients.last_request) < RETENTION);
        let Recipients {
            nodes,
            last_request,
        } = self.0.entry(image).or_default();
        *last_request = now;
        nodes.retain(|node| node != caller);
        if nodes.len() < FAN_OUT {
            nodes.push(caller.to_owned());
            return None;
        }
        nodes.rotate_left(1);
        nodes.last().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_are_served_and_share_the_others() {
        let mut fan_out = FanOut::default();
        let mut ask = |image: &str, caller, second| {
            fan_out
                .refer(image.into(), caller, Time::from_secs(second))
                .unwrap_or_default()
        };
        let answers = ["a", "b", "c", "d", "e", "a"].map(|caller| ask("web", caller, 0));
        assert_eq!(answers, ["", "", "a", "b", "a", ""]);
        assert_eq!(ask("other", "c", 0), "");
        assert_eq!(ask("web", "c", 600), "");
    }
}
