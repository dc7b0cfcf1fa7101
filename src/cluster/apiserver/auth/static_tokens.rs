//! Bearer tokens from a CSV file: `token,user,uid,"group1,group2"`.

use std::collections::HashMap;
use std::str::FromStr;

use orc_base::{Error, Result};
use orc_kube::user::User;
use ring::digest::{SHA256, digest};

/// Users keyed by the hash of their token, so that lookup timing does not leak tokens.
#[derive(Default)]
pub(crate) struct StaticTokens(HashMap<Vec<u8>, User>);

fn hash(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

/// Parses each line separately, so that a missing quote cannot turn the next token into a group name.
fn parse_record(line: &str) -> csv::StringRecord {
    let mut reader = csv::Reader::from_reader(line.as_bytes());
    reader.headers().cloned().unwrap_or_default()
}

fn unquoted(field: &str) -> String {
    field.trim().trim_matches('"').to_owned()
}

impl StaticTokens {
    pub(crate) fn user(&self, token: &str) -> Option<User> {
        self.0.get(&hash(token)).cloned()
    }
}

impl FromStr for StaticTokens {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut users = HashMap::new();
        for (index, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty())
        {
            let record = parse_record(line);
            // Quotes after a space are not CSV, but existing files have them.
            let mut fields = record.iter().map(|field| {
                if field.starts_with([' ', '\t']) {
                    unquoted(field)
                } else {
                    field.trim().to_owned()
                }
            });
            let required =
                [fields.next(), fields.next()].map(|field| field.filter(|field| !field.is_empty()));
            let ([Some(token), Some(name)], Some(uid)) = (required, fields.next()) else {
                return Err(Error::invalid(format!(
                    "line {}: expected TOKEN,USER,UID and optionally \"GROUP,GROUP\"",
                    index + 1
                )));
            };
            let groups: Vec<String> = record
                .iter()
                .skip(3)
                .flat_map(|groups| groups.split(','))
                .map(unquoted)
                .filter(|group| !group.is_empty())
                .collect();
            users.insert(
                hash(&token),
                User {
                    uid,
                    ..User::new(&name, &groups)
                },
            );
        }
        Ok(Self(users))
    }
}

#[test]
fn fields_are_quoted_as_in_rfc_4180() {
    for (line, name, groups) in [
        (r#"t,"Lee, Ann",1,"dev""#, "Lee, Ann", "dev"),
        (r#""t","Ann ""A""",1,"dev,qa""#, r#"Ann "A""#, "dev qa"),
        (r#"t, "ann", 1, "dev, qa""#, "ann", "dev qa"),
        ("t,ann,1,dev,qa", "ann", "dev qa"),
        ("t,ann,1,\"dev\r\nu,bo,2", "ann", "dev"),
    ] {
        let user = line.parse::<StaticTokens>().unwrap().user("t").unwrap();
        assert_eq!((&*user.name, &*user.uid), (name, "1"), "{line}");
        assert_eq!(
            user.groups.join(" "),
            format!("{groups} system:authenticated")
        );
    }
}
