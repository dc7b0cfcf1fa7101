//! Normalizes architecture names and matches image platforms to nodes. Platforms are strings such as
//! `linux/arm64/v8`.

/// Returns the OCI name of an architecture. Also accepts the kernel's name.
pub fn architecture(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        "i386" | "i486" | "i586" | "i686" => "386",
        "armv6l" | "armv7l" | "armv8l" | "armhf" | "armel" => "arm",
        other => other,
    }
}

/// `OS/ARCHITECTURE` with OCI names. Nodes report no variant, so it is dropped.
pub fn name(os: &str, arch: &str) -> String {
    let os = if os.is_empty() { "linux" } else { os };
    let arch = arch.split('/').next().unwrap_or_default();
    format!("{os}/{}", architecture(arch))
}

/// Returns the node architectures that can run an image with these platforms, or `None` if all can.
///
/// As in Swarm, an empty list or a platform without an architecture matches every node. As in a pull, a
/// 64-bit node also accepts the 32-bit images of its family.
pub fn node_architectures(platforms: &[String]) -> Option<Vec<&str>> {
    let mut all = Vec::new();
    for platform in platforms {
        let mut parts = platform.split('/');
        if parts.next() != Some("linux") {
            continue;
        }
        match architecture(parts.next().unwrap_or_default()) {
            "" => return None,
            "386" => all.extend(["386", "amd64"]),
            "arm" => all.extend(["arm", "arm64"]),
            other => all.push(other),
        }
    }
    all.sort_unstable();
    all.dedup();
    (!platforms.is_empty()).then_some(all)
}

/// Whether a node of this architecture runs an image with these platforms.
pub fn runs_on(platforms: &[String], node: &str) -> bool {
    node_architectures(platforms).is_none_or(|all| all.contains(&architecture(node)))
}
