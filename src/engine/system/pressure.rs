//! Measures whether the host is running out of memory, disk space or process IDs.

use std::path::Path;

use orc_host::system::Pressure;

/// The kubelet's default.
const MIN_MEMORY_KIB: u64 = 100 << 10;
/// The kubelet wants a tenth of the disk. On a laptop that is tens of gigabytes, so it is capped.
const ENOUGH_DISK_BYTES: u64 = 256 << 20;

/// What cannot be read counts as sufficient.
pub(crate) fn measure(data_root: &Path) -> Pressure {
    let read =
        |name: &str| std::fs::read_to_string(Path::new("/proc").join(name)).unwrap_or_default();
    let limits = ["sys/kernel/pid_max", "sys/kernel/threads-max"].map(read);
    Pressure {
        memory: lacks_memory(&read("meminfo")) == Some(true),
        disk: rustix::fs::statvfs(data_root).is_ok_and(|disk| {
            let enough = (disk.f_blocks * disk.f_frsize / 10).min(ENOUGH_DISK_BYTES);
            disk.f_bavail * disk.f_frsize < enough || disk.f_favail < disk.f_files / 20
        }),
        pids: lacks_pids(&read("loadavg"), &limits) == Some(true),
    }
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

fn lacks_memory(meminfo: &str) -> Option<bool> {
    Some(first_number(meminfo.split_once("MemAvailable:")?.1)? < MIN_MEMORY_KIB)
}

/// The number after the slash in proc_loadavg(5) counts all threads.
fn lacks_pids(loadavg: &str, limits: &[String]) -> Option<bool> {
    let limit = limits.iter().filter_map(|text| first_number(text)).min()?;
    Some(first_number(loadavg.split_once('/')?.1)? > limit - limit / 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds() {
        let meminfo = |kib| format!("MemFree:  10 kB\nMemAvailable:  {kib} kB\nBuffers:  0 kB\n");
        assert_eq!(lacks_memory(&meminfo(102_399)), Some(true));
        assert_eq!(lacks_memory(&meminfo(102_400)), Some(false));
        let limits = ["4194304\n".to_owned(), "1000\n".to_owned()];
        assert_eq!(lacks_pids("0.1 0.2 0.3 2/951 77\n", &limits), Some(true));
        assert_eq!(lacks_pids("0.1 0.2 0.3 2/950 77\n", &limits), Some(false));
    }
}
