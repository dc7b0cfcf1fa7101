//! Converts exec requests and results to and from Docker's JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Error, Result};
use orc_host::exec::{Exec, ExecSpec};
use orc_host::stream::TerminalSize;
use orc_notation::flags::detach::DetachKeys;

use crate::convert::mapping::{decode, encode, mapping};
use crate::wire::exec as wire;
use crate::wire::json::StrSlice;

mapping! {
    ExecSpec => wire::CreateBody {
        env => env,
        working_dir => working_dir,
        user => user,
        tty => tty,
        detach_keys => detach_keys,
        stdin => attach_stdin,
        stdout => attach_stdout,
        stderr => attach_stderr,
        privileged => privileged,
    } except {
        command, size, timeout,
    }
}

/// Encodes `spec` as the body of an exec create request.
pub(crate) fn body(spec: &ExecSpec) -> wire::CreateBody {
    wire::CreateBody {
        console_size: spec.size.map(|size| [size.rows, size.columns]),
        cmd: StrSlice(Some(spec.command.clone())),
        ..encode(spec)
    }
}

/// The inverse of [`body`].
pub(crate) fn spec(body: &wire::CreateBody) -> Result<ExecSpec> {
    DetachKeys::parse_or_default(Some(&body.detach_keys))?;
    Ok(ExecSpec {
        command: body.cmd.0.clone().unwrap_or_default(),
        size: body.console_size.and_then(size),
        ..decode(body)?
    })
}

/// Parses `[rows, columns]`, where 0 means unknown.
pub(crate) fn size([rows, columns]: [u16; 2]) -> Option<TerminalSize> {
    (rows > 0 && columns > 0).then_some(TerminalSize { rows, columns })
}

/// The response of an exec inspect request.
pub(crate) fn to_wire(exec: &Exec, extended: bool) -> wire::Inspect {
    let spec = &exec.spec;
    let keys = spec
        .detach_keys
        .as_deref()
        .and_then(|text| DetachKeys::parse(text).ok());
    wire::Inspect {
        id: exec.id.clone(),
        running: exec.running,
        exit_code: exec.exit_code,
        process_config: wire::ProcessConfig {
            tty: spec.tty,
            entrypoint: spec.command.first().cloned().unwrap_or_default(),
            arguments: spec.command.iter().skip(1).cloned().collect(),
            privileged: spec.privileged,
            user: spec.user.clone().unwrap_or_default(),
        },
        open_stdin: spec.stdin,
        open_stderr: spec.stderr,
        open_stdout: spec.stdout,
        container_id: exec.container.clone(),
        detach_keys: keys
            .map(|keys| STANDARD.encode(keys.sequence()))
            .unwrap_or_default(),
        pid: exec.pid.unwrap_or(0),
        orc_spec: extended.then(|| spec.clone()),
        ..Default::default()
    }
}

/// The inverse of [`to_wire`] with `extended`.
pub(crate) fn from_wire(inspect: wire::Inspect) -> Result<Exec> {
    Ok(Exec {
        spec: inspect
            .orc_spec
            .ok_or_else(|| Error::internal("the daemon's response has no exec spec"))?,
        id: inspect.id,
        container: inspect.container_id,
        running: inspect.running,
        pid: (inspect.pid != 0).then_some(inspect.pid),
        exit_code: inspect.exit_code,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_round_trips() {
        let exec_spec = ExecSpec {
            command: vec!["sh".into(), "-c".into(), "true".into()],
            env: vec!["A=b".into()],
            working_dir: Some("/".into()),
            user: Some("nobody".into()),
            tty: true,
            detach_keys: Some("ctrl-a".into()),
            stdin: true,
            stdout: true,
            stderr: false,
            privileged: true,
            timeout: None,
            size: Some(TerminalSize {
                rows: 24,
                columns: 80,
            }),
        };
        assert_eq!(spec(&body(&exec_spec)).unwrap(), exec_spec);
        let exec = Exec {
            id: "e".into(),
            container: "c".into(),
            spec: exec_spec,
            running: false,
            pid: None,
            exit_code: Some(3),
        };
        assert_eq!(from_wire(to_wire(&exec, true)).unwrap(), exec);
        assert!(from_wire(to_wire(&exec, false)).is_err());
    }
}
