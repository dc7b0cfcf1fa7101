//! Indents JSON without parsing it, so that members stay in the daemon's order.

/// Indents compact JSON by four spaces, as Go's `json.Indent` does.
pub fn indent(json: &str) -> String {
    let mut text = String::new();
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    let new_line = |depth: usize| format!("\n{}", "    ".repeat(depth));
    let mut chars = json.chars().peekable();
    while let Some(c) = chars.next() {
        if !in_string && matches!(c, '}' | ']') {
            depth = depth.saturating_sub(1);
            text.push_str(&new_line(depth));
        }
        text.push(c);
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => in_string = !in_string,
            _ if in_string => {}
            '{' | '[' => match chars.next_if(|next| matches!(next, '}' | ']')) {
                Some(end) => text.push(end),
                None => {
                    depth += 1;
                    text.push_str(&new_line(depth));
                }
            },
            ',' => text.push_str(&new_line(depth)),
            ':' => text.push(' '),
            _ => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_order_strings_and_empty_values() {
        assert_eq!(
            indent(r#"[{"B":"\\\",:{]","A":[],"C":{}}]"#),
            "[\n    {\n        \"B\": \"\\\\\\\",:{]\",\n        \"A\": [],\n        \"C\": {}\n    }\n]"
        );
    }
}
