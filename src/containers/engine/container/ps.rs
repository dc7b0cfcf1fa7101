//! `top` with options: runs the host's `ps` and keeps the rows of a container's processes.

use std::process::{Output, Stdio};
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::container::Top;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Lists the processes `pids` as `ps` does with `arguments`.
pub(crate) async fn list(pids: &[i32], arguments: &str) -> Result<Top> {
    let list: Vec<String> = pids.iter().map(i32::to_string).collect();
    let mut output = run(arguments, Some(format!("-q{}", list.join(",")))).await?;
    if !output.status.success() {
        // `-q` cannot be combined with options that select or sort processes.
        output = run(arguments, None).await?;
    }
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let first = errors.lines().next().unwrap_or("no process was listed");
        return Err(Error::invalid(format!("ps {arguments}: {first}")));
    }
    parse_table(&String::from_utf8_lossy(&output.stdout), pids)
}

async fn run(arguments: &str, selection: Option<String>) -> Result<Output> {
    let mut command = tokio::process::Command::new("ps");
    command.args(arguments.split_whitespace()).args(selection);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    match tokio::time::timeout(TIMEOUT, output).await {
        Ok(Ok(output)) => Ok(output),
        Ok(Err(error)) => Err(Error::unsupported(format!(
            "cannot run ps on the host: {error}: install procps, or omit the options"
        ))),
        Err(_) => Err(Error::timeout(format!(
            "ps did not finish within {}s",
            TIMEOUT.as_secs()
        ))),
    }
}

/// Splits the output of `ps` into columns, of which only the last may contain spaces.
fn parse_table(output: &str, pids: &[i32]) -> Result<Top> {
    let mut lines = output.lines().map(|line| {
        line.split_ascii_whitespace()
            .map(String::from)
            .collect::<Vec<_>>()
    });
    let titles = lines.next().unwrap_or_default();
    let column = titles.iter().position(|title| title == "PID");
    let column = column.ok_or_else(|| Error::invalid("the output of ps has no PID column"))?;
    let (mut processes, mut in_container) = (Vec::new(), false);
    for mut row in lines.filter(|row| row.len() >= titles.len()) {
        // With `m`, a process is followed by its threads, which have `-` as their PID.
        if row[column] != "-" {
            in_container = row[column]
                .parse::<i32>()
                .is_ok_and(|pid| pids.contains(&pid));
        }
        if in_container {
            let last = row.split_off(titles.len() - 1).join(" ");
            row.push(last);
            processes.push(row);
        }
    }
    Ok(Top { titles, processes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_rows_of_the_container() {
        let output = "  PID CMD\n    1 init\n    - thread\n    7 sh -c  x\n    - thread\n";
        assert_eq!(
            parse_table(output, &[7]).unwrap().processes,
            [["7", "sh -c x"], ["-", "thread"]]
        );
        assert!(parse_table("CMD\ninit\n", &[1]).is_err());
    }
}
