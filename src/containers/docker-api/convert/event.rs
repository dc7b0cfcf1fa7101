//! Converts events to and from Docker's JSON.

use orc_base::{Result, Time};
use orc_host::event::{Event, Origin, Subject};

use crate::wire::event as wire;

/// One line of `/events`.
pub(crate) fn to_wire(event: &Event) -> wire::Event {
    let legacy = matches!(event.subject, Subject::Container | Subject::Image);
    let when_legacy = |text: &str| {
        if legacy {
            text.to_owned()
        } else {
            String::new()
        }
    };
    wire::Event {
        status: when_legacy(&event.action),
        id: when_legacy(&event.id),
        from: event
            .attributes
            .get("image")
            .map_or(String::new(), |image| when_legacy(image)),
        r#type: event.subject.as_str().into(),
        action: event.action.clone(),
        actor: wire::Actor {
            id: event.id.clone(),
            attributes: event.attributes.clone(),
        },
        scope: event.origin.scope().into(),
        time: event.time.secs(),
        time_nano: event.time.nanos(),
        orc_error: String::new(),
    }
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(event: wire::Event) -> Result<Event> {
    if !event.orc_error.is_empty() {
        return Err(orc_base::Error::unavailable(event.orc_error));
    }
    Ok(Event {
        time: Time::from_nanos(event.time_nano),
        origin: if event.scope == "swarm" {
            Origin::Cluster
        } else {
            Origin::Host
        },
        subject: Subject::parse(&event.r#type)?,
        action: event.action,
        id: event.actor.id,
        attributes: event.actor.attributes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_round_trips() {
        let event = Event {
            time: Time::from_nanos(1_234_567_890_123_456_789),
            origin: Default::default(),
            subject: Subject::Container,
            action: "health_status: healthy".into(),
            id: "abc".into(),
            attributes: [("image".to_string(), "busybox".to_string())].into(),
        };
        let line = to_wire(&event);
        assert_eq!((line.from.as_str(), line.time), ("busybox", 1_234_567_890));
        assert_eq!(from_wire(line).unwrap(), event);
        assert!(Subject::parse("pod").is_err());
    }
}
