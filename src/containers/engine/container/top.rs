//! Lists the processes of a container in the format of `ps -ef`.
//!
//! The data comes from the host's procfs. A process that exits meanwhile is omitted.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Result, Time};
use orc_host::container::Top;

use crate::core::{Core, blocking};
use crate::system::host_file::{read, try_read};

/// Clock ticks per second in procfs, the same on all supported architectures (time(7)).
const USER_HZ: u64 = 100;
const TITLES: [&str; 8] = ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"];

/// The host PIDs of a running container's processes.
pub(crate) async fn processes(core: &Arc<Core>, name: &str) -> Result<Vec<i32>> {
    let container = core.find(name)?;
    let (core, run) = (core.clone(), container.require_running()?);
    core.emit(&container, "top", &[]);
    blocking(move || {
        core.runtime
            .processes(&core.cgroup_of(container.id()), &run.shim)
    })
    .await
}

/// Builds the process table for `pids`.
pub(crate) fn top(pids: &[i32], now: Time) -> Result<Top> {
    let host = HostInfo::load(now);
    let mut pids = pids.to_vec();
    pids.sort_unstable();
    let rows = pids.into_iter().filter_map(|pid| read_row(pid, &host));
    Ok(Top {
        titles: TITLES.map(String::from).into(),
        processes: rows.collect(),
    })
}

/// The host data needed to format a row.
struct HostInfo {
    users: HashMap<u32, String>,
    ticks_per_second: u64,
    booted: Time,
    now: Time,
}

impl HostInfo {
    fn load(now: Time) -> Self {
        let passwd = read("/etc/passwd");
        let uptime = read("/proc/uptime");
        let uptime_secs = uptime
            .split_whitespace()
            .next()
            .and_then(|secs| secs.parse().ok())
            .unwrap_or(0.0);
        let booted = now.nanos().saturating_sub((uptime_secs * 1e9) as i64);
        Self {
            users: parse_passwd(&passwd),
            ticks_per_second: USER_HZ,
            booted: Time::from_nanos(booted),
            now,
        }
    }
}

fn parse_passwd(passwd: &str) -> HashMap<u32, String> {
    passwd
        .lines()
        .filter_map(|line| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            Some((fields.nth(1)?.parse().ok()?, name.to_owned()))
        })
        .collect()
}

fn read_row(pid: i32, host: &HostInfo) -> Option<Vec<String>> {
    let directory = Path::new("/proc").join(pid.to_string());
    let stat = try_read(directory.join("stat"))?;
    let status = try_read(directory.join("status"))?;
    let command = try_read(directory.join("cmdline"))?;
    let uid = status
        .lines()
        .find_map(|line| line.strip_prefix("Uid:"))?
        .split_whitespace()
        .nth(1)?
        .parse()
        .ok()?;
    format_row(pid, uid, &stat, &command, host)
}

/// Formats a row from the contents of procfs files (proc_pid_stat(5)).
fn format_row(
    pid: i32,
    uid: u32,
    stat: &str,
    command: &str,
    host: &HostInfo,
) -> Option<Vec<String>> {
    // The name is in parentheses and may contain anything.
    let (head, rest) = stat.rsplit_once(')')?;
    let name = head.split_once('(')?.1;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
    let parent = fields.get(1)?;
    let terminal = tty_name(number(4)?);
    let ticks = host.ticks_per_second;
    let cpu_time = Duration::from_millis((number(11)? + number(12)?) * 1000 / ticks);
    let since_boot = Duration::from_millis(number(19)? * 1000 / ticks);
    let started = host.booted.plus(since_boot);
    let age_ms = host.now.since(started).as_millis().max(1);
    let cpu_percent = cpu_time.as_millis() * 100 / age_ms;
    let command = match command.trim_end_matches('\0') {
        "" => format!("[{name}]"),
        command => command.replace('\0', " "),
    };
    Some(vec![
        host.users
            .get(&uid)
            .cloned()
            .unwrap_or_else(|| uid.to_string()),
        pid.to_string(),
        (*parent).to_owned(),
        cpu_percent.min(99).to_string(),
        format_start_time(started, host.now),
        terminal,
        format_cpu_time(cpu_time),
        command,
    ])
}

fn tty_name(number: u64) -> String {
    let (major, minor) = (number >> 8 & 0xfff, number & 0xff | number >> 12 & 0xfff00);
    match major {
        0 => "?".into(),
        136..=143 => format!("pts/{}", (major - 136) << 8 | minor),
        4 => format!("tty{minor}"),
        _ => format!("{major}:{minor}"),
    }
}

/// The time of day, or the date when it is more than a day ago.
fn format_start_time(started: Time, now: Time) -> String {
    let text = started.to_string();
    match now.since(started) < Duration::from_secs(86_400) {
        true => text[11..16].to_owned(),
        false => text[5..10].to_owned(),
    }
}

fn format_cpu_time(duration: Duration) -> String {
    let secs = duration.as_secs();
    format!("{:02}:{:02}:{:02}", secs / 3600, secs / 60 % 60, secs % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_matches_ps_format() {
        let host = HostInfo {
            users: parse_passwd("root:x:0:0:root:/root:/bin/sh\nwww:x:33:33::/:\n"),
            ticks_per_second: 100,
            booted: "2026-01-01T00:00:00Z".parse().unwrap(),
            now: "2026-01-01T01:00:00Z".parse().unwrap(),
        };
        let stat = "42 (a) b) S 7 42 42 34817 0 0 0 0 0 0 6000 1000 0 0 20 0 1 0 180000 0 0";
        let row = format_row(42, 33, stat, "nginx\0-g\0", &host).unwrap();
        assert_eq!(
            row,
            [
                "www", "42", "7", "3", "00:30", "pts/1", "00:01:10", "nginx -g"
            ]
        );
        let kernel = format_row(42, 5, stat, "", &host).unwrap();
        assert_eq!((kernel[0].as_str(), kernel[7].as_str()), ("5", "[a) b]"));
        assert!(format_row(42, 0, "torn", "", &host).is_none());
    }

    #[test]
    fn lists_own_process() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let now = orc_base::Clock::now(&orc_base::clock::SystemClock);
        let table = top(&[pid, i32::MAX], now).unwrap();
        assert_eq!(table.processes.len(), 1);
        assert_eq!(table.processes[0][1], pid.to_string());
        assert_eq!(table.titles.len(), table.processes[0].len());
    }
}
