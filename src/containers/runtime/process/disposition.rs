//! Signal dispositions of the launcher and the shims, and their reset before `execve`.

use orc_base::{Context, Result};

use crate::sys::linux;

/// Signals that the launcher and the shims ignore. Container processes start with the default actions.
const IGNORED: [i32; 7] = [
    libc::SIGHUP,
    libc::SIGINT,
    libc::SIGPIPE,
    libc::SIGQUIT,
    libc::SIGTERM,
    libc::SIGUSR1,
    libc::SIGUSR2,
];

/// Sets up the launcher's signals: ignores [`IGNORED`], resets all others whatever was inherited, and
/// unblocks them all.
pub(crate) fn ignore() -> Result<()> {
    for signal in 1..=linux::LAST_SIGNAL {
        linux::default_signal(signal);
    }
    for signal in IGNORED {
        linux::ignore_signal(signal);
    }
    linux::unblock_signals().context(|| "unblock signals")
}

/// Resets [`IGNORED`] to the default actions and unblocks all signals, just before `execve`.
pub(crate) fn restore() -> Result<()> {
    // orc's own processes disable transparent huge pages, and execve(2) preserves that setting.
    let _ = rustix::thread::disable_transparent_huge_pages(false);
    for signal in IGNORED {
        linux::default_signal(signal);
    }
    linux::unblock_signals().context(|| "unblock signals")
}
