//! Resolves file owners for `--chown=app:www` and `WORKDIR`.
//!
//! Numeric IDs need no lookup. Names are looked up in the image's own `/etc/passwd` and `/etc/group`
//! (passwd(5), group(5)), which are opened inside its root and read with a size limit.

use orc_base::{Context, Error, Kind, Result};
use orc_linux::root::Root;

use crate::source::regular_file;

const MAX_FILE_BYTES: u64 = 16 << 20;
const MAX_ID: u32 = i32::MAX as u32;

/// An unresolved `user[:group]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    user: String,
    group: Option<String>,
}

/// `(uid, gid)`.
pub(crate) type Ids = (u32, u32);

impl Owner {
    /// Parses `user`, `user:group` or `:group`, with names or numeric IDs.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (user, group) = match text.split_once(':') {
            Some((user, group)) => (user, Some(group.to_owned())),
            None => (text, None),
        };
        let is_invalid = |word: &str| word.contains([':', '\n', '\0']);
        if is_invalid(user) || group.as_deref().is_some_and(is_invalid) || text.is_empty() {
            return Err(Error::invalid(format!(
                "invalid owner `{}`: expected user, user:group, uid or uid:gid",
                text.escape_debug()
            )));
        }
        Ok(Self {
            user: user.to_owned(),
            group: group.filter(|group| !group.is_empty()),
        })
    }

    /// Returns the IDs if no lookup is needed. As in BuildKit, a UID without a group is also the GID.
    pub(crate) fn numeric_ids(&self) -> Result<Option<Ids>> {
        let user = match self.user.as_str() {
            "" => Some(0),
            text => parse_id(text)?,
        };
        let group = match &self.group {
            Some(group) => parse_id(group)?,
            None if self.user.is_empty() => Some(0),
            None => user,
        };
        Ok(user.zip(group))
    }

    /// Resolves the owner in the image at `root`. `None` stands for an empty image.
    pub(crate) fn resolve(&self, root: Option<&Root>) -> Result<Ids> {
        if let Some(ids) = self.numeric_ids()? {
            return Ok(ids);
        }
        let found = self.look_up(root);
        found.context(|| format!("resolve owner `{}`", self.user.escape_debug()))
    }

    fn look_up(&self, root: Option<&Root>) -> Result<Ids> {
        let (user, primary_group) = match parse_id(&self.user)? {
            Some(number) => (number, number),
            None if self.user.is_empty() => (0, 0),
            None => {
                let line = find_entry(root, "etc/passwd", &self.user)?;
                (id_field(&line, 2)?, id_field(&line, 3)?)
            }
        };
        let group = match &self.group {
            None => primary_group,
            Some(text) => match parse_id(text)? {
                Some(number) => number,
                None => id_field(&find_entry(root, "etc/group", text)?, 2)?,
            },
        };
        Ok((user, group))
    }
}

/// A string of digits is always an ID, never a name. An ID out of range is an error.
fn parse_id(text: &str) -> Result<Option<u32>> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    match text.parse() {
        Ok(number) if number <= MAX_ID => Ok(Some(number)),
        _ => Err(Error::invalid(format!(
            "ID `{text}` exceeds the maximum of {MAX_ID}"
        ))),
    }
}

/// Returns the fields of the entry for `name`.
fn find_entry(root: Option<&Root>, path: &str, name: &str) -> Result<Vec<String>> {
    let missing = || Error::not_found(format!("`{name}` not found in the image's /{path}"));
    let Some(root) = root else {
        return Err(missing());
    };
    let display_name = format!("the image's /{path}");
    let text = match regular_file::read(root, path, &display_name, MAX_FILE_BYTES) {
        Err(error) if error.kind() == Kind::NotFound => return Err(missing()),
        other => other?,
    };
    let mut lines = text.split(|byte| *byte == b'\n');
    let line = lines.find(|line| line.split(|byte| *byte == b':').next() == Some(name.as_bytes()));
    let line = line.ok_or_else(missing)?;
    let fields = line.split(|byte| *byte == b':');
    Ok(fields
        .take(8)
        .map(|field| String::from_utf8_lossy(field).into_owned())
        .collect())
}

fn id_field(fields: &[String], index: usize) -> Result<u32> {
    let text = fields.get(index).map_or("", String::as_str);
    parse_id(text)?
        .ok_or_else(|| Error::invalid(format!("invalid numeric ID `{text}` in the matching entry")))
}

#[cfg(test)]
mod tests {
    use rustix::fs::{FileType, Mode};

    use super::*;

    fn image() -> (tempfile::TempDir, Root) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        let passwd = "root:x:0:0::/:/bin/sh\napp:x:7:8::/:\n1000:x:0:0::/:\nbad:x:y:z\n";
        std::fs::write(dir.path().join("etc/passwd"), passwd).unwrap();
        std::fs::write(dir.path().join("etc/group"), "www:x:33:\n").unwrap();
        let root = Root::open(dir.path()).unwrap();
        (dir, root)
    }

    #[test]
    fn resolves_names_and_numeric_ids() {
        let (_dir, root) = image();
        for (text, ids) in [
            ("app", (7, 8)),
            ("app:www", (7, 33)),
            ("app:5", (7, 5)),
            ("5", (5, 5)),
            ("5:www", (5, 33)),
            ("1000", (1000, 1000)),
            (":www", (0, 33)),
            ("app:", (7, 8)),
            ("0:0", (0, 0)),
        ] {
            let owner = Owner::parse(text).unwrap();
            assert_eq!(owner.resolve(Some(&root)).unwrap(), ids, "{text}");
        }
        assert_eq!(Owner::parse("3:4").unwrap().resolve(None).unwrap(), (3, 4));
    }

    #[test]
    fn rejects_unknown_and_malformed_owners() {
        let (_dir, root) = image();
        for text in [
            "nobody",
            "app:nogroup",
            "bad",
            "4294967296",
            "-1",
            "+0",
            " 0",
        ] {
            let owner = Owner::parse(text).unwrap();
            assert!(owner.resolve(Some(&root)).is_err(), "{text}");
        }
        for text in ["", "a:b:c", "a\nb"] {
            assert!(Owner::parse(text).is_err(), "{text}");
        }
        assert!(Owner::parse("app").unwrap().resolve(None).is_err());
    }

    #[test]
    fn lookup_stays_in_root_and_rejects_fifos() {
        let (dir, _) = image();
        std::fs::create_dir(dir.path().join("jail")).unwrap();
        std::os::unix::fs::symlink("..", dir.path().join("jail/etc")).unwrap();
        let jail = Root::open(&dir.path().join("jail")).unwrap();
        assert!(Owner::parse("app").unwrap().resolve(Some(&jail)).is_err());
        let pipe = dir.path().join("jail/passwd");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &pipe,
            FileType::Fifo,
            Mode::from_raw_mode(0o600),
            0,
        )
        .unwrap();
        let error = Owner::parse("app")
            .unwrap()
            .resolve(Some(&jail))
            .unwrap_err();
        assert!(error.to_string().contains("not a regular file"), "{error}");
    }
}
