//! Which platforms this host can execute, natively or through binfmt_misc.

use std::path::Path;

use crate::oci::platform::Platform;

/// The architectures and variants for which QEMU's user-mode emulators are commonly registered.
const EMULATED: [(&str, &str); 10] = [
    ("amd64", ""),
    ("386", ""),
    ("arm64", ""),
    ("arm", "v7"),
    ("arm", "v6"),
    ("riscv64", ""),
    ("ppc64le", ""),
    ("s390x", ""),
    ("mips64le", ""),
    ("loong64", ""),
];

/// Whether the CPU or a registered emulator runs binaries for `platform`.
pub fn can_execute(platform: &Platform) -> bool {
    let name = match platform.architecture.as_str() {
        "amd64" => "x86_64",
        "386" => "i386",
        "arm64" => "aarch64",
        "mips64le" => "mips64el",
        "loong64" => "loongarch64",
        other => other,
    };
    Platform::host().accepts(platform)
        || Path::new(&format!("/proc/sys/fs/binfmt_misc/qemu-{name}")).exists()
}

/// The host's platform, followed by the other common ones that it can execute.
pub fn executable_platforms() -> Vec<Platform> {
    let host = Platform::host();
    let all = EMULATED.map(|(architecture, variant)| Platform::new("linux", architecture, variant));
    let others = all
        .into_iter()
        .filter(|platform| *platform != host && can_execute(platform));
    std::iter::once(host.clone()).chain(others).collect()
}
