//! Resolves Docker's `USER` syntax against the image's `/etc/passwd` and `/etc/group`.
//!
//! A string of digits is always an ID and never a name, whatever the image's files contain. Signs, whitespace
//! and IDs above 2^31-2 are rejected so that they cannot wrap around to root. The files are untrusted: they
//! are resolved inside the root, must be regular files, and are limited in size.

use std::io::Read;

use orc_base::{Context, Error, Kind, Result};
use orc_linux::root::Root;
use rustix::fs::{FileType, Mode, OFlags};

pub(crate) const PASSWD: &str = "/etc/passwd";
pub(crate) const GROUP: &str = "/etc/group";
const MAX_FILE_BYTES: u64 = 8 << 20;
/// The largest UID or GID. 2^31 - 1 is excluded because some programs treat it as -1.
const MAX_ID: u32 = i32::MAX as u32 - 1;
/// The kernel's limit on supplementary groups (`NGROUPS_MAX`).
const MAX_GROUPS: usize = 65_536;

/// The resolved user and groups of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Supplementary groups. They always include the primary group, so that a file that denies access to that
    /// group stays inaccessible.
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

/// Resolves `user[:group]` and additional groups inside `root`.
pub(crate) fn resolve(
    root: &Root,
    user: &str,
    extra_groups: &[String],
    image_groups: Option<bool>,
) -> Result<Identity> {
    let passwd = read(root, PASSWD)?;
    let group = read(root, GROUP)?;
    find_identity(&passwd, &group, user, extra_groups, image_groups)
}

/// The UID and GID of `user[:group]`, resolved inside `root`.
pub fn resolve_ids(root: &Root, user: &str) -> Result<(u32, u32)> {
    let identity = resolve(root, user, &[], None)?;
    Ok((identity.uid, identity.gid))
}

/// The name that the `/etc/passwd` of `root` has for `uid`.
pub fn name_of(root: &Root, uid: u32) -> Option<String> {
    find_user(&read(root, PASSWD).ok()?, &uid.to_string())
        .ok()?
        .name
}

fn find_identity(
    passwd: &str,
    group: &str,
    spec: &str,
    extra_groups: &[String],
    image_groups: Option<bool>,
) -> Result<Identity> {
    let (user, group_name) = match spec.split_once(':') {
        Some((user, group)) => (user, Some(group).filter(|group| !group.is_empty())),
        None => (spec, None),
    };
    let account = find_user(passwd, user)?;
    let gid = match group_name {
        Some(name) => find_group(group, name)?,
        None => account.gid,
    };
    let mut groups = vec![gid];
    if image_groups.unwrap_or(group_name.is_none())
        && let Some(name) = &account.name
    {
        groups.extend(memberships(group, name));
    }
    for name in extra_groups {
        groups.push(find_group(group, name)?);
    }
    groups.sort_unstable();
    groups.dedup();
    groups.truncate(MAX_GROUPS);
    Ok(Identity {
        uid: account.uid,
        gid,
        groups,
        home: account.home,
    })
}

struct PasswdEntry {
    name: Option<String>,
    uid: u32,
    gid: u32,
    home: String,
}

fn find_user(passwd: &str, user: &str) -> Result<PasswdEntry> {
    let key = match user {
        "" => NameOrId::Id(0),
        _ => parse_name_or_id(user, "user")?,
    };
    let found = passwd
        .lines()
        .filter_map(parse_passwd_line)
        .find(|account| match key {
            NameOrId::Id(uid) => account.uid == uid,
            NameOrId::Name(name) => account.name.as_deref() == Some(name),
        });
    match (found, key) {
        (Some(account), _) => Ok(account),
        (None, NameOrId::Id(uid)) => Ok(PasswdEntry {
            name: None,
            uid,
            gid: 0,
            home: "/".into(),
        }),
        (None, NameOrId::Name(name)) => Err(Error::not_found(format!(
            "user `{name}` not found in the image's /etc/passwd: use a numeric UID, or a user that exists in the image"
        ))),
    }
}

fn find_group(groups: &str, group: &str) -> Result<u32> {
    let name = match parse_name_or_id(group, "group")? {
        NameOrId::Id(gid) => return Ok(gid),
        NameOrId::Name(name) => name,
    };
    let found = groups
        .lines()
        .filter_map(parse_group_line)
        .find(|line| line.name == name);
    found.map(|line| line.gid).ok_or_else(|| {
        Error::not_found(format!(
            "group `{name}` not found in the image's /etc/group: use a numeric GID, or a group that exists in the image"
        ))
    })
}

/// The GIDs of the groups that list `user` as a member.
fn memberships(groups: &str, user: &str) -> impl Iterator<Item = u32> {
    groups
        .lines()
        .filter_map(parse_group_line)
        .filter(move |line| line.members.split(',').any(|member| member == user))
        .map(|line| line.gid)
}

#[derive(Clone, Copy)]
enum NameOrId<'a> {
    Id(u32),
    Name(&'a str),
}

fn parse_name_or_id<'a>(text: &'a str, label: &str) -> Result<NameOrId<'a>> {
    let printable = || {
        text.chars()
            .take(80)
            .flat_map(char::escape_default)
            .collect::<String>()
    };
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return parse_id(text).map(NameOrId::Id).ok_or_else(|| {
            Error::invalid(format!(
                "{label} ID `{}` is out of range: use a number from 0 to {MAX_ID}",
                printable()
            ))
        });
    }
    let valid = text.len() <= 256
        && !text.starts_with(['-', '+'])
        && text
            .chars()
            .all(|c| !c.is_whitespace() && !c.is_control() && !matches!(c, ':' | ','));
    if !valid {
        return Err(Error::invalid(format!(
            "invalid {label} name or ID `{}`",
            printable()
        )));
    }
    Ok(NameOrId::Name(text))
}

/// Parses an ID in range. Accepts only digits, unlike the standard parser, which allows `+1`.
fn parse_id(text: &str) -> Option<u32> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    digits
        .then(|| text.parse().ok())
        .flatten()
        .filter(|id| *id <= MAX_ID)
}

/// Parses a line of passwd(5). Returns `None` if it is malformed.
fn parse_passwd_line(line: &str) -> Option<PasswdEntry> {
    let mut fields = line.split(':');
    let name = fields.next().filter(|name| !name.is_empty())?;
    let uid = parse_id(fields.nth(1)?)?;
    let gid = parse_id(fields.next()?)?;
    let home = fields.nth(1).filter(|home| !home.is_empty());
    Some(PasswdEntry {
        name: Some(name.into()),
        uid,
        gid,
        home: home.unwrap_or("/").into(),
    })
}

struct GroupEntry<'a> {
    name: &'a str,
    gid: u32,
    members: &'a str,
}

/// Parses a line of group(5).
fn parse_group_line(line: &str) -> Option<GroupEntry<'_>> {
    let mut fields = line.split(':');
    Some(GroupEntry {
        name: fields.next().filter(|name| !name.is_empty())?,
        gid: parse_id(fields.nth(1)?)?,
        members: fields.next().unwrap_or("").trim_end(),
    })
}

/// Reads a file from the image. A missing file is treated as empty.
pub(crate) fn read(root: &Root, path: &str) -> Result<String> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
    let fd = match root.open_at(path, flags, Mode::empty()) {
        Err(error) if error.kind() == Kind::NotFound => return Ok(String::new()),
        other => other.context(|| format!("read {path} in the image"))?,
    };
    let stat = rustix::fs::fstat(&fd).context(|| format!("read {path} in the image"))?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return Err(Error::invalid(format!(
            "{path} in the image is not a regular file"
        )));
    }
    let mut bytes = Vec::new();
    std::fs::File::from(fd)
        .take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .context(|| format!("read {path} in the image"))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Error::exhausted(format!(
            "{path} in the image is larger than {MAX_FILE_BYTES} bytes"
        )));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\n\
        garbage\n\
        1000:x:0:0:a trap::/bin/sh\n\
        web:x:33:33::/var/www:/bin/false\n\
        bare:x:44:45\n\
        evil:x:4294967296:0::/:/bin/sh\n";
    const GROUP: &str = "root:x:0:\n\
        www:x:33:\n\
        audio:x:29:web,other\n\
        video:x:44:other,web\n\
        1000:x:7:\n";

    fn check(user: &str, extra_groups: &[&str], expected: &str) {
        let extra_groups: Vec<String> = extra_groups.iter().map(|name| name.to_string()).collect();
        let actual = match find_identity(PASSWD, GROUP, user, &extra_groups, None) {
            Ok(id) => format!("{}:{} {:?} {}", id.uid, id.gid, id.groups, id.home),
            Err(error) => format!("{:?}", error.kind()),
        };
        assert_eq!(actual, expected, "{user:?}");
    }

    #[test]
    fn names_and_numbers() {
        check("", &[], "0:0 [0] /root");
        check("root", &[], "0:0 [0] /root");
        check("web", &[], "33:33 [29, 33, 44] /var/www");
        check("33", &[], "33:33 [29, 33, 44] /var/www");
        check("web:audio", &[], "33:29 [29] /var/www");
        check("web:7", &["video"], "33:7 [7, 44] /var/www");
        check("5000", &["5"], "5000:0 [0, 5] /");
        check("5000:6000", &[], "5000:6000 [6000] /");
        check("bare:", &[], "44:45 [45] /");
    }

    /// Guards against CVE-2016-3697 and CVE-2024-40635.
    #[test]
    fn numeric_ids_are_never_names_and_never_wrap() {
        check("1000", &[], "1000:0 [0] /");
        check("0:1000", &[], "0:1000 [1000] /root");
        for bad in [
            "4294967296",
            "4294967295",
            "2147483647",
            "65536000000:0",
            "0:4294967296",
            "99999999999999999999999999",
            "-1",
            "+0",
            " 0",
            "0 ",
            "0:+0",
            "0:-1",
            "a\nb",
            ":x y",
        ] {
            check(bad, &[], "Invalid");
        }
        check("0", &["-5"], "Invalid");
    }

    #[test]
    fn unknown_names_are_not_found() {
        check("nobody", &[], "NotFound");
        check("web:nogroup", &[], "NotFound");
        check("web", &["nogroup"], "NotFound");
        check("evil", &[], "NotFound");
    }

    #[test]
    fn rejects_unsafe_passwd_files() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(dir.path()).unwrap();
        assert_eq!(resolve(&root, "7", &[], None).unwrap().home, "/");

        let etc = dir.path().join("etc");
        std::fs::create_dir(&etc).unwrap();
        symlink("/etc/passwd", etc.join("passwd")).unwrap();
        assert!(
            resolve(&root, "0", &[], None).is_err(),
            "a symlink loop should be rejected"
        );
        std::fs::remove_file(etc.join("passwd")).unwrap();

        let cwd = rustix::fs::CWD;
        rustix::fs::mknodat(cwd, etc.join("passwd"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        assert_eq!(
            resolve(&root, "0", &[], None).unwrap_err().kind(),
            Kind::Invalid
        );
        std::fs::remove_file(etc.join("passwd")).unwrap();

        let large = std::fs::File::create(etc.join("passwd")).unwrap();
        large.set_len(200 << 20).unwrap();
        assert_eq!(
            resolve(&root, "0", &[], None).unwrap_err().kind(),
            Kind::Exhausted
        );
    }
}
