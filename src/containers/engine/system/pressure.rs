//! Measures whether the host is running out of memory, disk space or process IDs.

use std::path::Path;

use orc_host::system::Pressure;

/// A value that cannot be read counts as no pressure.
pub(crate) fn measure(data_root: &Path) -> Pressure {
    let read =
        |name: &str| std::fs::read_to_string(Path::new("/proc").join(name)).unwrap_or_default();
    let disk = rustix::fs::statvfs(data_root).ok();
    let disk = disk.as_ref().filter(|disk| disk.f_blocks > 0);
    let inodes = disk.is_some_and(|disk| disk.f_favail < disk.f_files / 20);
    let min_disk_bytes =
        Pressure::min_disk_bytes(disk.map_or(0, |disk| disk.f_blocks * disk.f_frsize));
    let free_disk_bytes = disk.map(|disk| disk.f_bavail * disk.f_frsize);
    let free_memory_bytes = free_memory(&read("meminfo"));
    Pressure {
        memory: free_memory_bytes.is_some_and(|free| free < Pressure::MIN_MEMORY_BYTES),
        disk: inodes || free_disk_bytes.is_some_and(|free| free < min_disk_bytes),
        inodes,
        free_memory_bytes,
        free_disk_bytes,
        pids: has_pid_pressure(&read("loadavg"), &thread_limits()) == Some(true),
    }
}

/// How many processes and threads the kernel allows in all.
pub(crate) fn max_threads() -> Option<u64> {
    lowest(&thread_limits())
}

fn thread_limits() -> [String; 2] {
    ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"]
        .map(|path| std::fs::read_to_string(path).unwrap_or_default())
}

fn lowest(limits: &[String]) -> Option<u64> {
    limits.iter().filter_map(|text| first_number(text)).min()
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

fn free_memory(meminfo: &str) -> Option<u64> {
    Some(first_number(meminfo.split_once("MemAvailable:")?.1)? << 10)
}

/// The number after the slash in proc_loadavg(5) counts all threads.
fn has_pid_pressure(loadavg: &str, limits: &[String]) -> Option<bool> {
    let limit = lowest(limits)?;
    Some(first_number(loadavg.split_once('/')?.1)? > limit - limit / 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_free_memory_and_detects_pid_pressure() {
        let meminfo = |kib| format!("MemFree:  10 kB\nMemAvailable:  {kib} kB\nBuffers:  0 kB\n");
        assert_eq!(free_memory(&meminfo(102_400)), Some(100 << 20));
        let limits = ["4194304\n".to_owned(), "1000\n".to_owned()];
        assert_eq!(
            has_pid_pressure("0.1 0.2 0.3 2/951 77\n", &limits),
            Some(true)
        );
        assert_eq!(
            has_pid_pressure("0.1 0.2 0.3 2/950 77\n", &limits),
            Some(false)
        );
    }
}
