//! Appends the duration of each test that uses a lab to the file `TEST_TIMES`, for the report of `make test`.

use std::io::Write as _;
use std::time::Instant;

struct Timer {
    test: Option<String>,
    started: Instant,
}

/// Times the current thread, which the test harness names after its test, from the first call until it ends.
pub(super) fn start() {
    thread_local! {
        static TIMER: Timer = Timer {
            test: std::thread::current().name().map(str::to_owned),
            started: Instant::now(),
        };
    }
    TIMER.with(|_| ());
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let (Some(test), Some(path)) = (&self.test, std::env::var_os("TEST_TIMES")) {
            let line = format!("{} {test}\n", self.started.elapsed().as_secs());
            let file = std::fs::File::options()
                .create(true)
                .append(true)
                .open(path);
            let _ = file.and_then(|mut file| file.write_all(line.as_bytes()));
        }
    }
}
