//! Executes a container's command: searches the container's `PATH` and explains `execve` failures.
//!
//! Like a shell, the search calls `execve` on each candidate, so there is no race between check and use.

use std::convert::Infallible;
use std::ffi::CString;

use orc_base::{Error, Result};
use rustix::fs::{Access, Mode, OFlags, access};
use rustix::io::Errno;

use crate::sys::linux;

/// Used when the environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// `PATH_MAX` without the terminating NUL.
const MAX_PATH: usize = 4095;

/// A command that is prepared so that only `execve` itself can still fail.
#[derive(Debug)]
pub(crate) struct Program {
    name: String,
    candidates: Vec<CString>,
    args: Vec<CString>,
    env: Vec<CString>,
}

impl Program {
    /// `env` must hold `NAME=value` entries; `HOME` is added when it is missing.
    pub(crate) fn new(args: &[String], env: &[String], home: &str) -> Result<Self> {
        let name = args.first().cloned().unwrap_or_default();
        let path = env_value(env, "PATH").unwrap_or(DEFAULT_PATH);
        let env = c_strings(&with_home(env, home))?;
        Ok(Self {
            candidates: c_strings(&candidates(&name, path))?,
            args: c_strings(args)?,
            env,
            name,
        })
    }

    /// Returns only if no candidate could be executed.
    pub(crate) fn execute(&self) -> Error {
        let execute =
            |path: &CString| Err::<Infallible, _>(linux::execve(path, &self.args, &self.env));
        let Err(error) = self.search(execute);
        error
    }

    /// Fails if the command or its interpreter is missing, or if this process may not execute it.
    pub(crate) fn check(&self) -> Result<()> {
        self.search(|path| {
            access(path, Access::EXEC_OK)?;
            interpreter(path).map_or(Ok(()), |name| access(name, Access::EXEC_OK))
        })
    }

    fn search<T>(&self, attempt: impl Fn(&CString) -> Result<T, Errno>) -> Result<T> {
        let mut last_error = Errno::NOENT;
        for candidate in &self.candidates {
            match attempt(candidate) {
                Ok(found) => return Ok(found),
                // Not found: try the next directory.
                Err(Errno::NOENT | Errno::NOTDIR) if self.candidates.len() > 1 => {}
                // Found but not executable: remember the error and continue, as a shell does.
                Err(Errno::ACCESS) if self.candidates.len() > 1 => last_error = Errno::ACCESS,
                Err(errno) => return Err(self.explain(errno, std::slice::from_ref(candidate))),
            }
        }
        Err(self.explain(last_error, &self.candidates))
    }

    fn explain(&self, errno: Errno, tried: &[CString]) -> Error {
        let found = tried.iter().find(|path| exists(path));
        let error = exec_error(&self.name, errno, found.is_some());
        match found
            .filter(|_| errno == Errno::NOENT)
            .and_then(interpreter_hint)
        {
            Some(hint) => Error::new(error.kind(), format!("{error}: {hint}")),
            None => error,
        }
    }
}

/// As in runc, an empty `HOME` counts as missing.
pub(crate) fn with_home(env: &[String], home: &str) -> Vec<String> {
    let mut env = env.to_vec();
    if env_value(&env, "HOME").is_none_or(str::is_empty) {
        env.retain(|entry| entry != "HOME=");
        env.push(format!("HOME={home}"));
    }
    env
}

/// The paths to try, in order.
fn candidates(name: &str, path: &str) -> Vec<String> {
    if name.contains('/') {
        return vec![name.into()];
    }
    let in_directory = |directory: &str| match directory {
        "" => format!("./{name}"),
        _ => format!("{}/{name}", directory.trim_end_matches('/')),
    };
    let paths = path.split(':').map(in_directory);
    paths.filter(|path| path.len() <= MAX_PATH).collect()
}

/// Keeps the phrases that Docker's tools match on: "no such file or directory" means exit code 127, and
/// "permission denied" 126.
fn exec_error(name: &str, errno: Errno, exists: bool) -> Error {
    let searched = !name.contains('/');
    let truncated: String = name.chars().take(200).collect();
    let error = match errno {
        Errno::NOENT if exists => Error::not_found(
            "no such file or directory: the file exists in the image, but its interpreter or dynamic loader does not",
        ),
        Errno::NOENT | Errno::NOTDIR if searched => Error::not_found(
            "executable file not found in $PATH: no such file or directory in the image",
        ),
        Errno::NOENT | Errno::NOTDIR => Error::not_found("no such file or directory in the image"),
        Errno::ACCESS | Errno::PERM => Error::denied(
            "permission denied: the file is not executable by this user, or its filesystem is mounted noexec",
        ),
        Errno::NOEXEC => Error::invalid(
            "exec format error: the file is neither a binary for this architecture nor a script starting with `#!`",
        ),
        Errno::TOOBIG => Error::exhausted("argument list or environment too long"),
        Errno::LOOP => Error::invalid("too many levels of symbolic links"),
        other => other.into(),
    };
    error.within(format!("exec `{truncated}`"))
}

/// The program in the `#!` line of a script. The kernel reads at most 256 bytes of it.
fn interpreter(path: &CString) -> Option<String> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = rustix::fs::open(path.as_c_str(), flags, Mode::empty()).ok()?;
    let mut start = [0; 256];
    let length = rustix::io::read(&file, &mut start).ok()?;
    let text = String::from_utf8_lossy(start[..length].strip_prefix(b"#!")?);
    let name = text
        .trim_start_matches([' ', '\t'])
        .split([' ', '\t', '\n'])
        .next()?;
    (!name.is_empty()).then(|| name.to_owned())
}

fn interpreter_hint(path: &CString) -> Option<String> {
    let name = interpreter(path)?;
    Some(match name.strip_suffix('\r') {
        Some(name) => format!(
            "`#!{}` ends with a carriage return, so convert the script's line endings from CRLF to LF",
            name.escape_debug()
        ),
        None => format!("the script needs `{}`", name.escape_debug()),
    })
}

fn exists(path: &CString) -> bool {
    rustix::fs::stat(path.as_c_str()).is_ok()
}

fn env_value<'a>(env: &'a [String], name: &str) -> Option<&'a str> {
    let entry = |entry: &'a String| entry.strip_prefix(name)?.strip_prefix('=');
    env.iter().rev().find_map(entry)
}

fn c_strings(texts: &[String]) -> Result<Vec<CString>> {
    texts.iter().map(|text| c_string(text)).collect()
}

fn c_string(text: &str) -> Result<CString> {
    CString::new(text)
        .map_err(|_| Error::invalid("an argument or environment variable contains a NUL byte"))
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    #[test]
    fn searches_as_a_shell_does() {
        assert_eq!(candidates("/bin/x", "/a:/b"), ["/bin/x"]);
        assert_eq!(candidates("./x", "/a"), ["./x"]);
        assert_eq!(candidates("x", "/a/:/b::"), ["/a/x", "/b/x", "./x", "./x"]);
        let env = |entries: &[&str]| entries.iter().map(|e| e.to_string()).collect::<Vec<_>>();
        assert_eq!(
            env_value(&env(&["PATH=/a", "PATHS=/c", "PATH=/b"]), "PATH"),
            Some("/b")
        );
        assert_eq!(env_value(&env(&["XPATH=/a"]), "PATH"), None);
    }

    #[test]
    fn home_is_added_once() {
        let args = ["x".to_owned()];
        let with_home = Program::new(&args, &["HOME=/own".into()], "/root").unwrap();
        assert_eq!(with_home.env, [c"HOME=/own".to_owned()]);
        let without_home = Program::new(&args, &["A=b".into()], "/root").unwrap();
        assert_eq!(without_home.env[1], c"HOME=/root".to_owned());
    }

    #[test]
    fn errors_name_command_and_cause() {
        for (name, errno, exists, kind, text) in [
            (
                "/bin/nope",
                Errno::NOENT,
                false,
                Kind::NotFound,
                "exec `/bin/nope`: no such file or directory in the image",
            ),
            (
                "nope",
                Errno::NOENT,
                false,
                Kind::NotFound,
                "exec `nope`: executable file not found in $PATH: no such file or directory in the image",
            ),
            (
                "/bin/x",
                Errno::NOENT,
                true,
                Kind::NotFound,
                "exec `/bin/x`: no such file or directory: the file exists in the image, but its interpreter or dynamic loader does not",
            ),
            (
                "x",
                Errno::ACCESS,
                false,
                Kind::Denied,
                "exec `x`: permission denied",
            ),
            (
                "/x",
                Errno::NOEXEC,
                true,
                Kind::Invalid,
                "exec `/x`: exec format error",
            ),
        ] {
            let error = exec_error(name, errno, exists);
            assert_eq!(error.kind(), kind);
            assert!(error.to_string().starts_with(text), "{error}");
        }
    }
}
