//! `events`.

use orc_host::event::Event;
use serde_json::json;

use crate::format::Row;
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

/// An event for `--format`.
pub fn row(event: &Event) -> Row {
    Row::labelled(&event.attributes)
        .with("Type", event.subject.as_str())
        .with("Action", event.action.clone())
        .with(
            "Actor",
            json!({"ID": event.id, "Attributes": event.attributes}),
        )
        .with("scope", "local")
        .with("time", event.time.secs())
        .with("timeNano", event.time.nanos())
}

#[cfg(test)]
mod tests {
    use orc_base::Time;
    use orc_host::event::Subject;

    use super::*;
    use crate::format::Format;

    #[test]
    fn events_as_docker_prints_them() {
        let event = Event {
            time: Time::from_secs(1),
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
        let json = Format::Json.render(&[], &[row(&event)]).unwrap();
        assert!(json.starts_with(r#"{"Type":"container","Action":"die","Actor":{"Attributes":{"exitCode":"0","name":"web"},"ID":"abc"}"#));
    }
}
