//! A fake step runner that interprets a small script language instead of starting processes.
//!
//! Writes go through the same overlay as with the real runner, and bind mounts are accessed at their source
//! path. A script is a list of commands separated by `;`:
//!
//! ```text
//! write PATH TEXT…   make PATH   remove PATH   show PATH   say TEXT…   list PATH
//! variable NAME PATH   pause MILLISECONDS   forever   exit CODE
//! ```

use std::io::{Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};

use orc_base::{Error, Result};
use orc_linux::root::Root;

use crate::rootfs::overlay::{UpperLayer, mount_overlay};
use crate::runner::{RunStep, StepMount, StepOutput, StepRunner};

/// Runs scripts and records the steps it receives.
#[derive(Debug, Default)]
pub(crate) struct FakeRunner {
    pub(crate) steps: Mutex<Vec<RunStep>>,
    /// The value returned by [`StepRunner::settings`].
    pub(crate) settings: Mutex<String>,
    /// Number of steps currently running.
    pub(crate) running: AtomicUsize,
    /// The peak of `running`.
    pub(crate) max_running: AtomicUsize,
}

#[async_trait]
impl StepRunner for FakeRunner {
    async fn run(&self, step: &RunStep, output: &StepOutput<'_>) -> Result<i32> {
        self.steps.lock().push(step.clone());
        let running = self.running.fetch_add(1, Ordering::SeqCst) + 1;
        self.max_running.fetch_max(running, Ordering::SeqCst);
        let result = run_script(step, output).await;
        self.running.fetch_sub(1, Ordering::SeqCst);
        result
    }

    fn settings(&self) -> String {
        self.settings.lock().clone()
    }
}

async fn run_script(step: &RunStep, output: &StepOutput<'_>) -> Result<i32> {
    let empty = step.rootfs.work.with_file_name("none");
    std::fs::create_dir_all(&empty)?;
    let writable = UpperLayer {
        upper: &step.rootfs.upper,
        work: &step.rootfs.work,
        volatile: true,
    };
    let root = Root::from_fd(mount_overlay(&step.rootfs.lowers, Some(writable), &empty)?);
    let interpreter = Interpreter {
        root: &root,
        step,
        output,
    };
    let text = step.argv.last().cloned().unwrap_or_default();
    for command in text.split([';', '\n']) {
        let words: Vec<&str> = command.split_whitespace().collect();
        if let Some(code) = interpreter.execute(&words).await? {
            return Ok(code);
        }
    }
    Ok(0)
}

struct Interpreter<'a> {
    root: &'a Root,
    step: &'a RunStep,
    output: &'a StepOutput<'a>,
}

impl Interpreter<'_> {
    async fn execute(&self, words: &[&str]) -> Result<Option<i32>> {
        match words {
            [] => {}
            ["write", path, text @ ..] => self.write(path, &text.join(" "))?,
            ["make", path] => {
                self.root.create_dir_all(path, 0o755)?;
            }
            ["remove", path] => self.root.remove_all(path)?,
            ["show", path] => (self.output)(false, self.read(path)?.as_bytes()),
            ["list", path] => {
                let mut names: Vec<_> = std::fs::read_dir(self.host_path(path)?)?
                    .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                    .collect::<Result<_>>()?;
                names.sort();
                (self.output)(false, names.join(" ").as_bytes());
            }
            ["say", text @ ..] => (self.output)(false, text.join(" ").as_bytes()),
            ["complain", text @ ..] => (self.output)(true, text.join(" ").as_bytes()),
            ["variable", name, path] => {
                let prefix = format!("{name}=");
                let mut env = self.step.env.iter();
                let value = env.find_map(|entry| entry.strip_prefix(&prefix));
                self.write(path, value.unwrap_or("(unset)"))?;
            }
            ["pause", milliseconds] => {
                let milliseconds = milliseconds.parse().unwrap_or(0);
                tokio::time::sleep(Duration::from_millis(milliseconds)).await;
            }
            ["forever"] => std::future::pending().await,
            ["exit", code] => return Ok(Some(code.parse().unwrap_or(1))),
            other => return Err(Error::not_found(format!("unknown command {other:?}"))),
        }
        Ok(None)
    }

    /// Maps a path inside the step to a host path, taking bind mounts into account.
    fn host_path(&self, path: &str) -> Result<PathBuf> {
        let mounts = self.step.mounts.iter().rev();
        for mount in mounts {
            if let StepMount::Bind { source, target, .. } = mount
                && let Ok(rest) = Path::new(path).strip_prefix(target)
            {
                return Ok(match rest.as_os_str().is_empty() {
                    true => source.clone(),
                    false => source.join(rest),
                });
            }
        }
        Ok(path_of(self.root.as_fd()).join(path.trim_start_matches('/')))
    }

    fn read(&self, path: &str) -> Result<String> {
        let mut text = String::new();
        std::fs::File::open(self.host_path(path)?)?.read_to_string(&mut text)?;
        Ok(text)
    }

    fn write(&self, path: &str, text: &str) -> Result<()> {
        let mounted = self.step.mounts.iter().any(|mount| {
            matches!(mount, StepMount::Bind { target, .. } if Path::new(path).starts_with(target))
        });
        if mounted {
            return Ok(std::fs::write(self.host_path(path)?, text)?);
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC;
        let mode = Mode::from_raw_mode(0o644);
        let file = self.root.open_at(path, flags, mode)?;
        Ok(std::fs::File::from(file).write_all(text.as_bytes())?)
    }
}

/// The path of an open directory, which may be a detached mount.
pub(crate) fn path_of(fd: BorrowedFd<'_>) -> PathBuf {
    format!("/proc/self/fd/{}", fd.as_raw_fd()).into()
}
