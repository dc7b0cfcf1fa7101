//! Resolves file owners for `--chown=app:www` and `WORKDIR`.
//!
//! Numeric IDs need no lookup. Names are looked up in the image's own `/etc/passwd` and `/etc/group`
//! (passwd(5), group(5)), which are opened inside its root and read with a size limit. As in BuildKit, a name that
//! the image lacks is no error: Dockerfiles set `USER` and `WORKDIR` before they create the user.

use orc_base::{Context, Error, Kind, Result};
use orc_linux::root::Root;

use crate::source::regular_file;

const MAX_FILE_BYTES: u64 = 16 << 20;
const PASSWD: &str = "etc/passwd";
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
            Some((user, group)) => (user, Some(group)),
            None => (text, None),
        };
        let is_invalid = |word: &str| word.contains([':', '\n', '\0']);
        if is_invalid(user) || group.is_some_and(is_invalid) || text.is_empty() {
            return Err(Error::invalid(format!(
                "invalid owner `{}`: expected user, user:group, uid or uid:gid",
                text.escape_debug()
            )));
        }
        // Root needs no lookup, so it works in an empty image. An empty name is root too.
        let unless_root = |name: &str| {
            if matches!(name, "root" | "") {
                "0"
            } else {
                name
            }
            .to_owned()
        };
        Ok(Self {
            user: unless_root(user),
            group: group.map(unless_root),
        })
    }

    /// Returns the IDs if no lookup is needed. As in BuildKit, a UID without a group is also the GID.
    pub(crate) fn numeric_ids(&self) -> Result<Option<Ids>> {
        let user = parse_id(&self.user)?;
        let group = match &self.group {
            Some(group) => parse_id(group)?,
            None => user,
        };
        Ok(user.zip(group))
    }

    /// Resolves the owner in the image at `root`. `None` stands for an empty image. An unknown user is root, and an
    /// unknown group the user's; `warn` is told of each.
    pub(crate) fn resolve(&self, root: Option<&Root>, warn: &dyn Fn(String)) -> Result<Ids> {
        if let Some(ids) = self.numeric_ids()? {
            return Ok(ids);
        }
        let root = root.ok_or_else(|| {
            Error::not_found(
                "cannot resolve user or group names in an empty image; use numeric IDs",
            )
        })?;
        let found = self.look_up(root, warn);
        found.context(|| format!("resolve owner `{}`", self.user.escape_debug()))
    }

    /// The IDs of a process of this user: without a group, that of a UID is its primary group, or else root.
    pub(crate) fn resolve_for_process(&self, root: &Root) -> Result<Ids> {
        let (user, group) = self.resolve(Some(root), &drop)?;
        if self.group.is_some() || parse_id(&self.user)?.is_none() {
            return Ok((user, group));
        }
        let line = find_entry(root, PASSWD, 2, &user.to_string())?;
        Ok((user, line.map_or(Ok(0), |line| id_field(&line, 3))?))
    }

    fn look_up(&self, root: &Root, warn: &dyn Fn(String)) -> Result<Ids> {
        let find = |path: &str, name: &str, fallback: &str| {
            let line = find_entry(root, path, 0, name)?;
            if line.is_none() {
                let name = name.escape_debug();
                warn(format!(
                    "`{name}` not found in the image's /{path}: using {fallback} instead"
                ));
            }
            Ok::<_, Error>(line)
        };
        let (user, primary_group) = match parse_id(&self.user)? {
            Some(number) => (number, number),
            None => match find(PASSWD, &self.user, "root")? {
                Some(line) => (id_field(&line, 2)?, id_field(&line, 3)?),
                None => (0, 0),
            },
        };
        let group = match &self.group {
            None => primary_group,
            Some(text) => match parse_id(text)? {
                Some(number) => number,
                None => find("etc/group", text, "the user's group")?
                    .map_or(Ok(primary_group), |line| id_field(&line, 2))?,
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

/// Returns the fields of the first entry that has `value` in the field `index`.
fn find_entry(root: &Root, path: &str, index: usize, value: &str) -> Result<Option<Vec<String>>> {
    let display_name = format!("the image's /{path}");
    let text = match regular_file::read(root, path, &display_name, MAX_FILE_BYTES) {
        Err(error) if error.kind() == Kind::NotFound => return Ok(None),
        other => other?,
    };
    let text = String::from_utf8_lossy(&text);
    let mut lines = text.lines().map(|line| line.trim().split(':'));
    let line = lines.find(|fields| fields.clone().nth(index) == Some(value));
    Ok(line.map(|fields| fields.take(8).map(str::to_owned).collect()))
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
            ("app:", (7, 0)),
            ("0:0", (0, 0)),
        ] {
            let owner = Owner::parse(text).unwrap();
            assert_eq!(
                owner
                    .resolve(Some(&root), &|text| panic!("{text}"))
                    .unwrap(),
                ids,
                "{text}"
            );
        }
        assert_eq!(
            Owner::parse("3:4").unwrap().resolve(None, &drop).unwrap(),
            (3, 4)
        );
    }

    #[test]
    fn warns_of_unknown_owners_and_rejects_malformed_ones() {
        let (_dir, root) = image();
        for (text, ids) in [
            ("nobody", (0, 0)),
            ("app:nogroup", (7, 8)),
            ("-1", (0, 0)),
            (" 7", (0, 0)),
        ] {
            let warnings = std::cell::Cell::new(0);
            let owner = Owner::parse(text).unwrap();
            let resolved = owner.resolve(Some(&root), &|_| warnings.update(|count| count + 1));
            assert_eq!((resolved.unwrap(), warnings.get()), (ids, 1), "{text}");
        }
        for text in ["bad", "4294967296"] {
            let owner = Owner::parse(text).unwrap();
            assert!(owner.resolve(Some(&root), &drop).is_err(), "{text}");
        }
        for text in ["", "a:b:c", "a\nb"] {
            assert!(Owner::parse(text).is_err(), "{text}");
        }
        assert!(Owner::parse("app").unwrap().resolve(None, &drop).is_err());
    }

    #[test]
    fn lookup_stays_in_root_and_rejects_fifos() {
        let (dir, _) = image();
        std::fs::create_dir(dir.path().join("jail")).unwrap();
        std::os::unix::fs::symlink("..", dir.path().join("jail/etc")).unwrap();
        let jail = Root::open(&dir.path().join("jail")).unwrap();
        let outside = Owner::parse("app").unwrap().resolve(Some(&jail), &drop);
        assert_eq!(outside.unwrap(), (0, 0));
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
            .resolve(Some(&jail), &drop)
            .unwrap_err();
        assert!(error.to_string().contains("not a regular file"), "{error}");
    }
}
