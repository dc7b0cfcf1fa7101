//! Converts progress updates to and from Docker's JSON message stream.

use orc_base::units::format_bytes;
use orc_base::{Error, Result};
use orc_host::image::Progress;

use crate::convert::kind;
use crate::wire::message::{ErrorDetail, Message, ProgressDetail};

/// The member of the message that carries the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// `status`, for pull, push and import.
    Status,
    /// `stream`, with a trailing newline, for load.
    Stream,
}

/// The width of Docker's progress bar, in characters.
const BAR_WIDTH: u64 = 50;

pub(crate) fn to_wire(progress: &Progress, style: Style) -> Message {
    let mut message = Message {
        id: progress.layer.clone().unwrap_or_default(),
        orc_image: progress.image.clone(),
        ..Message::default()
    };
    match style {
        Style::Stream if progress.layer.is_none() => {
            message.stream = Some(format!("{}\n", progress.status));
        }
        _ => message.status = progress.status.clone(),
    }
    if progress.layer.is_some() || progress.bytes.is_some() {
        message.progress_detail = Some(ProgressDetail {
            current: progress.bytes.map(|(current, _)| current),
            total: progress.bytes.map(|(_, total)| total),
        });
    }
    if let Some((current, total)) = progress.bytes {
        message.progress = bar(current, total);
    }
    message
}

/// Removes the members that only orc's client reads.
pub(crate) fn strip_extensions(mut message: Message) -> Message {
    message.orc_image = None;
    message.orc_kind.clear();
    message
}

/// Extracts the tag and the repository from the first status line of a pull.
pub(crate) fn parse_pulling_from(status: &str) -> Option<(&str, &str)> {
    status.split_once(": Pulling from ")
}

/// Rewrites a pull or push message as dockerd sends it: the tag being pulled goes in `id`.
pub(crate) fn for_docker(mut message: Message) -> Message {
    if let Some((tag, repository)) = parse_pulling_from(&message.status) {
        (message.id, message.status) = (tag.into(), format!("Pulling from {repository}"));
    }
    strip_extensions(message)
}

/// The `aux` line that follows the last line of a push, from which clients read the digest.
pub(crate) fn push_summary(status: &str) -> Option<serde_json::Value> {
    let (tag, rest) = status.split_once(": digest: ")?;
    let (digest, size) = rest.split_once(" size: ")?;
    let aux =
        serde_json::json!({ "Tag": tag, "Digest": digest, "Size": size.parse::<u64>().ok()? });
    Some(serde_json::json!({ "progressDetail": {}, "aux": aux }))
}

fn bar(current: u64, total: u64) -> String {
    let transferred = format_bytes(current);
    if total == 0 {
        return transferred;
    }
    let filled =
        (u128::from(current.min(total)) * u128::from(BAR_WIDTH) / u128::from(total)) as usize;
    let rest = (BAR_WIDTH as usize).saturating_sub(filled + 1);
    let head = if filled < BAR_WIDTH as usize { ">" } else { "" };
    let total = format_bytes(total);
    format!(
        "[{}{head}{}]  {transferred:>8}/{total}",
        "=".repeat(filled),
        " ".repeat(rest)
    )
}

/// The final message of a failed transfer.
pub(crate) fn failure(error: &Error) -> Message {
    Message {
        error_detail: Some(ErrorDetail {
            code: kind::status(error.kind()),
            message: error.to_string(),
        }),
        error: error.to_string(),
        orc_kind: kind::name(error.kind()).into(),
        ..Message::default()
    }
}

/// The inverse of [`to_wire`] and [`failure`].
pub(crate) fn from_wire(message: Message) -> Result<Progress> {
    if message.error_detail.is_some() || !message.error.is_empty() {
        let detail = message.error_detail.unwrap_or_default();
        let text = match detail.message.is_empty() {
            true => message.error,
            false => detail.message,
        };
        let kind_name = Some(message.orc_kind.as_str()).filter(|kind_name| !kind_name.is_empty());
        return Err(Error::new(kind::from_wire(kind_name, detail.code), text));
    }
    let bytes = message
        .progress_detail
        .and_then(|detail| Some((detail.current?, detail.total?)));
    let status = match message.stream {
        Some(text) => text.strip_suffix('\n').unwrap_or(&text).to_owned(),
        None => message.status,
    };
    Ok(Progress {
        layer: Some(message.id).filter(|id| !id.is_empty()),
        status,
        bytes,
        image: message.orc_image,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        for progress in [
            Progress::message("Pulling from library/busybox"),
            Progress {
                layer: Some("0123456789ab".into()),
                status: "Downloading".into(),
                bytes: Some((5_000_000, 10_000_000)),
                image: None,
            },
            Progress {
                image: Some("sha256:00".into()),
                ..Progress::message("done")
            },
        ] {
            for style in [Style::Status, Style::Stream] {
                let line = serde_json::to_string(&to_wire(&progress, style)).unwrap();
                let back = from_wire(serde_json::from_str(&line).unwrap()).unwrap();
                assert_eq!(back, progress, "{line}");
            }
        }
        for kind in [orc_base::Kind::NotFound, orc_base::Kind::Exhausted] {
            let error = Error::new(kind, "disk full").within("pull x");
            let back = from_wire(failure(&error)).unwrap_err();
            assert_eq!((back.kind(), back.to_string()), (kind, error.to_string()));
        }
    }

    #[test]
    fn output_matches_docker_format() {
        let progress = Progress {
            layer: Some("abc".into()),
            status: "Downloading".into(),
            bytes: Some((1, 2)),
            image: None,
        };
        let line =
            serde_json::to_string(&strip_extensions(to_wire(&progress, Style::Status))).unwrap();
        let bar = format!("[{}>{}]        1B/2B", "=".repeat(25), " ".repeat(24));
        assert_eq!(
            line,
            format!(
                r#"{{"status":"Downloading","progressDetail":{{"current":1,"total":2}},"progress":"{bar}","id":"abc"}}"#
            )
        );
    }

    #[test]
    fn bar_length_is_bounded() {
        for (current, total) in [(0, 0), (0, 1), (9, 3), (u64::MAX, u64::MAX)] {
            let bar = bar(current, total);
            assert!(bar.len() < 80, "{bar}");
        }
    }
}
