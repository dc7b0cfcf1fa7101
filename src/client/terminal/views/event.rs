//! The output of `events`.

use orc_host::event::Event;

use crate::prefix;
use crate::views::describe::pairs;

/// An event as Docker prints it.
pub fn line(event: &Event) -> String {
    let attributes = pairs(&event.attributes);
    let attributes = match attributes.is_empty() {
        true => String::new(),
        false => format!(" ({})", attributes.join(", ")),
    };
    let time = prefix::timestamp(event.time);
    format!(
        "{time} {} {} {}{attributes}",
        event.subject.as_str(),
        event.action,
        event.id
    )
}

#[cfg(test)]
mod tests {
    use orc_base::Time;
    use orc_host::event::Subject;

    use super::*;

    #[test]
    fn events_as_docker_prints_them() {
        let event = Event {
            time: Time::from_secs(1),
            origin: Default::default(),
            subject: Subject::Container,
            action: "die".into(),
            id: "abc".into(),
            attributes: [
                ("exitCode".to_owned(), "0".to_owned()),
                ("name".to_owned(), "web".to_owned()),
            ]
            .into(),
        };
        assert_eq!(
            line(&event),
            "1970-01-01T00:00:01.000000000Z container die abc (exitCode=0, name=web)"
        );
    }
}
